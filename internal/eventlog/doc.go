// Package eventlog records the events of a host on its disk, and publishes them on NATS. Package events defines them.
//
// An event goes to the [Recorder] first: one plain write, so that it survives kill -9, and an fsync within 100 ms. Then the
// [Publisher] sends it from the disk until a server confirms it. If NATS is down, slow or absent, events arrive late. No
// action on a workload waits for them.
//
// [Server] embeds a core nats-server for hosts that are voters. DESIGN.md gives the reasons for this design.
package eventlog
