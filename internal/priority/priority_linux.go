//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// agentNice is the nice value of an agent that is allowed to set it. The agent must get
// CPU time to repair a host whose cores are all busy. Copies start at ordinary priority.
const agentNice = -20

// agentSlack is the timer slack of the agent's threads. An idle agent mainly costs
// wake-ups, most of them 20 µs sleeps in which the Go runtime waits for its own threads.
// With the kernel's default of 50 µs, an idle agent had 1.5 times as many context
// switches, which more often got in the way of handling an exit. The agent needs no timer
// finer than milliseconds.
const agentSlack = time.Millisecond

// eachThread calls f with every thread of this process, and returns the first error.
func eachThread(f func(tid int) error) error {
	tasks, err := os.ReadDir("/proc/self/task")
	for _, t := range tasks {
		tid, _ := strconv.Atoi(t.Name())
		if e := f(tid); e != nil && err == nil {
			err = e
		}
	}
	return err
}

// relaxTimers gives every thread of this process agentSlack; later ones inherit
// it, copies never do (see program.ConfineThread). An agent without the right to it
// (CAP_SYS_NICE) runs as it is.
func relaxTimers(log *slog.Logger) {
	slack := []byte(strconv.FormatInt(agentSlack.Nanoseconds(), 10))
	err := eachThread(func(tid int) error {
		err := os.WriteFile(fmt.Sprintf("/proc/%d/timerslack_ns", tid), slack, 0)
		if errors.Is(err, fs.ErrNotExist) { // it has ended
			return nil
		}
		return err
	})
	if err != nil {
		log.Debug("set the agent's timer slack", "error", err)
	}
}

// raisePriority gives every thread of this process agentNice; later ones inherit
// it. An agent without the right to it runs as it is.
func raisePriority(log *slog.Logger) {
	err := eachThread(func(tid int) error { return unix.Setpriority(unix.PRIO_PROCESS, tid, agentNice) })
	// With autogroup scheduling, the nice value of the session counts against other sessions.
	// Change it only if the agent leads its session.
	if sid, e := unix.Getsid(0); e == nil && sid == os.Getpid() && err == nil {
		err = os.WriteFile("/proc/self/autogroup", []byte(strconv.Itoa(agentNice)), 0)
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	if err != nil {
		log.Debug("raise the agent's priority", "error", err)
	}
}
