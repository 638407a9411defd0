package netns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// sysctlDirs are two paths to the sysctls of the calling thread's network namespace. The agent's systemd unit makes the
// first one read-only.
var sysctlDirs = []string{"/proc/sys/net/", "/proc/1/root/proc/sys/net/"}

// SetSysctl writes a setting of the caller's network namespace. path is relative to /proc/sys/net,
// such as "ipv4/conf/eth0/forwarding". The error wraps fs.ErrNotExist if there is no such setting.
func SetSysctl(path, value string) error {
	f, err := openSysctl(path)
	if err == nil {
		_, err = f.WriteString(value)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("set net/%s to %s: %w", path, value, err)
	}
	return nil
}

func openSysctl(path string) (*os.File, error) {
	f, err := os.OpenFile(sysctlDirs[0]+path, os.O_WRONLY, 0)
	if errors.Is(err, syscall.EROFS) {
		if other, failed := os.OpenFile(sysctlDirs[1]+path, os.O_WRONLY, 0); failed == nil {
			return other, nil
		}
	}
	return f, err
}

// SysctlsReadOnly reports whether SetSysctl would meet a read-only file system. It changes nothing.
func SysctlsReadOnly() bool {
	f, err := openSysctl("ipv4/conf/lo/forwarding")
	if err == nil {
		f.Close()
	}
	return errors.Is(err, syscall.EROFS)
}

// SetLinkSysctls sets the sysctls of a host interface that is a copy's veth or the tunnel MeshLink. Call it before the
// interface is up.
func SetLinkSysctls(name string) error {
	for _, key := range []string{"rp_filter", "src_valid_mark", "route_localnet", "forwarding"} {
		if err := SetSysctl("ipv4/conf/"+name+"/"+key, "1"); err != nil {
			return err
		}
	}
	if err := SetSysctl("ipv6/conf/"+name+"/disable_ipv6", "1"); !errors.Is(err, fs.ErrNotExist) { // a kernel may lack IPv6
		return err
	}
	return nil
}
