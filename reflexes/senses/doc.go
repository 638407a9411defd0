// Package senses turns the state of a host into facts: pressure, memory, OOM kills,
// links, disks, clocks, and the usage of copies. It only reports; package reflexes
// decides.
//
// A sense is one source of facts. A Set runs the senses whose variables are read, restarts failed ones, and buffers their
// facts for one consumer. The probes of health checks (NewProbe) are not part of a Set: the supervisor of a copy calls them.
//
// The senses need the Linux kernel; on other systems the package has only the Set type and the probes. See DESIGN.md.
package senses
