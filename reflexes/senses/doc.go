// Package senses measures a host's state: pressure, memory, OOM kills, links, disks, clocks, and the
// resource usage of copies. It only reports; package reflexes decides.
//
// Each sense implements the Sense interface. A Set runs the senses that rules need, restarts failed ones, and buffers
// their readings for one consumer. Health check probes (NewProbe) are separate: the supervisor of a copy calls them.
//
// The senses need the Linux kernel. On other systems the package has only the Set type and the health check probes. See
// DESIGN.md.
package senses
