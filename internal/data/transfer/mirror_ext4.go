//go:build linux

package transfer

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const sectorSize = 512

// ext4Disk is the block device of an ext4 file system.
type ext4Disk struct {
	dev     uint64
	sysfs   string // its directory there
	whole   uint64 // the device that the block layer names: for a partition that is the whole disk
	sectors span   // its place on that device
}

// findExt4Disk returns the device that holds f. It fails unless that has ext4, with file content written straight to its
// sectors.
func findExt4Disk(f *os.File) (d ext4Disk, err error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return d, err
	}
	d.dev, d.whole = st.Dev, st.Dev
	if d.sysfs, err = filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(d.dev), unix.Minor(d.dev))); err != nil {
		return d, err
	}
	options, err := os.ReadFile("/proc/fs/ext4/" + filepath.Base(d.sysfs) + "/options")
	if err != nil {
		return d, err
	}
	if slices.Contains(strings.Fields(string(options)), "data=journal") {
		return d, errors.New("the file system has data=journal")
	}

	if _, err := os.Stat(d.sysfs + "/partition"); err == nil {
		major, errMajor := d.readNumber("../dev", 0)
		minor, errMinor := d.readNumber("../dev", 1)
		d.whole = unix.Mkdev(uint32(major), uint32(minor))
		d.sectors.start, err = d.readNumber("start", 0)
		if err := errors.Join(err, errMajor, errMinor); err != nil {
			return d, err
		}
	}
	size, err := d.readNumber("size", 0)
	d.sectors.end = d.sectors.start + size
	return d, err
}

// readNumber returns one of the numbers in a file of the device's directory in sysfs.
func (d ext4Disk) readNumber(file string, index int) (int64, error) {
	text, err := os.ReadFile(filepath.Join(d.sysfs, file))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(strings.ReplaceAll(string(text), ":", " "))
	if index >= len(fields) {
		return 0, fmt.Errorf("%s/%s has too few numbers", d.sysfs, file)
	}
	return strconv.ParseInt(fields[index], 10, 64)
}

func (d ext4Disk) sectorsWritten() (int64, error) { return d.readNumber("stat", 6) }
func (d ext4Disk) writesInFlight() (int64, error) { return d.readNumber("inflight", 1) }

// kernelDev returns a device number in the form that tracepoints have.
func kernelDev(dev uint64) uint32 { return unix.Major(dev)<<20 | unix.Minor(dev) }

// extentMapOf returns the extent map of a file on this disk. It fails if the file's content can change without a write to
// its sectors.
func (d ext4Disk) extentMapOf(f *os.File) (extentMap, error) {
	const journalledData, inlineData = 0x4000, 0x10000000 // from linux/fs.h
	var st unix.Statx_t
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err := errors.Join(err, unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, 0, &st)); err != nil {
		return extentMap{}, err
	}
	if unix.Mkdev(st.Dev_major, st.Dev_minor) != d.dev || flags&(journalledData|inlineData) != 0 || st.Attributes&unix.STATX_ATTR_DAX != 0 {
		return extentMap{}, errors.New("the file is on another disk, or is journalled, inline or DAX")
	}
	return readExtentMap(f)
}
