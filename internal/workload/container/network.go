//go:build linux

package container

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/internal/lib/spawn"
)

// openNet opens the network namespace of a copy that has one. It is opened for each use, so that
// nothing here keeps a released network alive.
func (p *Plan) openNet() (*os.File, error) {
	if p.Net == "" { // never fall back to the host's network
		return nil, errors.New("enter the copy's network: the agent has made none")
	}
	ns, err := os.Open(p.Net)
	if err != nil {
		return nil, fmt.Errorf("enter the copy's network: %w", err)
	}
	return ns, nil
}

// enterNet moves the calling thread into the copy's network namespace, if it has one. This must precede mounting sysfs,
// which shows the interfaces of the thread that mounts it.
func (p *Plan) enterNet() error {
	if !p.OwnNet {
		return nil
	}
	ns, err := p.openNet()
	if err != nil {
		return err
	}
	defer ns.Close()
	return os.NewSyscallError("enter the copy's network", unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET))
}

// addEnterNetNamespace makes the script join the copy's network namespace, if the copy has one. After the start, the caller
// must close the returned file, which may be nil.
func (p *Plan) addEnterNetNamespace(s *spawn.Script) (*os.File, error) {
	if !p.OwnNet {
		return nil, nil
	}
	ns, err := p.openNet()
	if err == nil {
		s.Add("enter the copy's network", unix.SYS_SETNS, ns.Fd(), unix.CLONE_NEWNET)
	}
	return ns, err
}
