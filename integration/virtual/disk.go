package virtual

import "sync"

// disk is the state of a host's disk, as the agent's watch and the driver see it. The files stay
// usable. It is safe for concurrent use.
type disk struct {
	mu     sync.Mutex
	err    error
	thawed chan struct{} // not nil while it hangs
}

// write returns the outcome of a write. It waits while the disk hangs, or until abort is closed.
func (d *disk) write(abort <-chan struct{}) error {
	d.mu.Lock()
	err, thawed := d.err, d.thawed
	d.mu.Unlock()
	if thawed != nil {
		select {
		case <-thawed:
		case <-abort:
		}
	}
	return err
}

func (d *disk) set(err error, hangs bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.thawed != nil {
		close(d.thawed)
	}
	if d.err, d.thawed = err, nil; hangs {
		d.thawed = make(chan struct{})
	}
}

// FailDisk makes the writes of the host fail with err. Its agent notices that with Config.WatchDisk.
func (h *Host) FailDisk(err error) {
	h.mesh.ledger.trouble(h.Name, "", diskFault)
	h.disk.set(err, false)
}

// HangDisk is FailDisk for writes that do not return.
func (h *Host) HangDisk() {
	h.mesh.ledger.trouble(h.Name, "", diskFault)
	h.disk.set(nil, true)
}

// RepairDisk ends FailDisk and HangDisk.
func (h *Host) RepairDisk() {
	h.disk.set(nil, false)
	h.mesh.ledger.over(func(t Trouble) bool { return t.A == h.Name && t.What == diskFault })
}
