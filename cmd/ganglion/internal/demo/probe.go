//go:build linux

package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// probeCopy asks the process at a copy's port to identify itself.
func probeCopy(ctx context.Context, cp topology.CopyStatus) (copyReply, error) {
	return callCopy(ctx, cp, "/healthz")
}

func callCopy(ctx context.Context, cp topology.CopyStatus, path string) (copyReply, error) {
	return fetchReply(ctx, fmt.Sprintf("http://127.0.0.1:%d%s", cp.Ports["http"], path))
}

func fetchReply(ctx context.Context, url string) (copyReply, error) {
	var r copyReply
	// Each request has its own connection, so that it reaches the current listener.
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return r, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return r, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return r, errors.New(strings.TrimSpace(string(why)))
	}
	return r, json.NewDecoder(resp.Body).Decode(&r)
}

// checkCopyAnswers checks that the process at a copy's port has the copy name, host and pid that the mesh reports.
func checkCopyAnswers(ctx context.Context, cp topology.CopyStatus) error {
	r, err := probeCopy(ctx, cp)
	if err != nil {
		return fmt.Errorf("%s on %s does not answer: %w", cp.ID, cp.Host, err)
	}
	if cp.ID != r.copyID(cp) || r.Host != cp.Host || r.Pid != cp.Pid {
		return fmt.Errorf("%s on %s is said to be pid %d, but %s on %s, pid %d, answers", cp.ID, cp.Host, cp.Pid, r.Copy, r.Host, r.Pid)
	}
	return nil
}

// copyID returns the replying copy's name as APP/N. The copy's environment gives either that or only the number.
func (r copyReply) copyID(cp topology.CopyStatus) string {
	if strings.Contains(r.Copy, "/") {
		return r.Copy
	}
	app, _, _ := strings.Cut(cp.ID, "/")
	return app + "/" + r.Copy
}

// awaitNewProcess probes the port of a killed copy until another process answers, and returns its pid.
func (h *localHost) awaitNewProcess(ctx context.Context, victim topology.CopyStatus) (pid int, err error) {
	err = h.await(ctx, "wait for a new process of "+victim.ID, func() error {
		r, err := probeCopy(ctx, victim)
		if pid = r.Pid; err == nil && (pid == victim.Pid || r.copyID(victim) != victim.ID) {
			return fmt.Errorf("%s answers, as pid %d", r.copyID(victim), pid)
		}
		return err
	})
	return pid, err
}

// process is the process of a copy. Its start time distinguishes it from a later process
// with the same pid.
type process struct {
	copy  topology.CopyStatus
	start string
}

type processes []process

// processesOn returns the processes of an app's copies on a host. It fails if there is none.
func processesOn(st topology.AppStatus, host string) (processes, error) {
	var out processes
	for _, cp := range st.Copies {
		if cp.Host != host {
			continue
		}
		start, err := processStartTime(cp.Pid)
		if err != nil {
			return nil, fmt.Errorf("%s on %s is said to be pid %d: %w", cp.ID, host, cp.Pid, err)
		}
		out = append(out, process{cp, start})
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("no copy runs on %s: there is nothing to see", host)
	}
	return out, nil
}

// checkStillRunning checks that the very same processes still run and answer.
func (p processes) checkStillRunning(ctx context.Context) error {
	var errs []error
	for _, one := range p {
		start, err := processStartTime(one.copy.Pid)
		if err == nil && start != one.start {
			err = errors.New("it is another process now")
		}
		if err == nil {
			err = checkCopyAnswers(ctx, one.copy)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s was pid %d: %w", one.copy.ID, one.copy.Pid, err))
		}
	}
	return errors.Join(errs...)
}

// checkListedAsReady checks that an app's status lists each of the processes as a ready copy with the same host and pid.
func (p processes) checkListedAsReady(st topology.AppStatus) error {
	for _, one := range p {
		found := false
		for _, cp := range st.Copies {
			found = found || cp.ID == one.copy.ID && cp.Host == one.copy.Host && cp.Pid == one.copy.Pid && cp.Ready
		}
		if !found {
			return fmt.Errorf("%s is not ready as pid %d on %s any more", one.copy.ID, one.copy.Pid, one.copy.Host)
		}
	}
	return nil
}

// pidLines lists each copy with its pid.
func (p processes) pidLines() []string {
	var out []string
	for _, one := range p {
		out = append(out, fmt.Sprintf("%s on %s is still pid %d", one.copy.ID, one.copy.Host, one.copy.Pid))
	}
	return out
}

// processStartTime returns when a process was started, in ticks since boot. It fails for a zombie.
func processStartTime(pid int) (string, error) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return "", errors.New("there is no such process")
	}
	// The process name, in parentheses, may contain spaces and ")". Split only the text after the last ")".
	fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	if len(fields) < 20 || fields[0] == "Z" {
		return "", errors.New("the process has ended")
	}
	return fields[19], nil
}
