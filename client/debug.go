package client

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

const (
	debugConcurrency = 32               // hosts that are asked at the same time
	debugHostTimeout = 15 * time.Second // time allowed for one host's answer, in addition to its CPU profile
	debugTimeout     = 3 * time.Minute
	debugMaxBytes    = 256 << 20
	// debugEvents is the most events to collect in total. It is divided evenly among the hosts.
	debugEvents = 100_000
)

// DebugOptions configures Client.Debug.
type DebugOptions struct {
	Hosts   []string      // the hosts to collect from; empty: all hosts
	CPU     time.Duration // duration of each host's CPU profile, at most api.MaxDebugCPU; 0: no profile
	Timeout time.Duration // time limit for collecting from all hosts; default 3 minutes
	// MaxBytes bounds the unpacked size of the hosts' files; default 256 MiB.
	MaxBytes int
	Version  string // version of the calling program, recorded in the archive's index
}

// DebugIndex describes the content of an archive written by Client.Debug. The archive contains it as index.json.
type DebugIndex struct {
	Taken     time.Time       `json:"taken"`
	Version   string          `json:"version"`
	Hosts     []api.DebugHost `json:"hosts"`     // all hosts that the agent knows, whether collected or not
	Collected []string        `json:"collected"` // the hosts whose files are in the archive
	Missing   []DebugGap      `json:"missing"`
}

// DebugGap is a host, or one of its files, that an archive lacks.
type DebugGap struct {
	Host string `json:"host"`
	File string `json:"file,omitempty"`
	Why  string `json:"why"`
}

// Debug writes a tar.gz archive for a bug report to w. It needs no leader. A host that does not answer causes no error,
// and is listed in the index as missing. After an error the archive is incomplete.
func (c *Client) Debug(ctx context.Context, w io.Writer, opts DebugOptions) (DebugIndex, error) {
	index := DebugIndex{Taken: time.Now().UTC().Truncate(time.Second), Version: opts.Version, Collected: []string{}, Missing: []DebugGap{}}
	if opts.CPU < 0 || opts.CPU > api.MaxDebugCPU || opts.Timeout < 0 || opts.MaxBytes < 0 {
		return index, api.Errorf(api.CodeInvalid, "debug: want a CPU profile of at most %v, and no negative limit", api.MaxDebugCPU)
	}
	agent, err := c.apiClient()
	if err != nil {
		return index, err
	}

	asking, stop := context.WithTimeoutCause(ctx, cmp.Or(opts.Timeout, debugTimeout), errors.New("the time for the archive is over; name the host"))
	defer stop()
	asking, full := context.WithCancelCause(asking)
	defer full(nil)

	if err := agent.Get(asking, "/v1/debug", nil, &index.Hosts); err != nil {
		return index, fmt.Errorf("debug: list hosts: %w", err)
	}
	hosts, err := selectDebugHosts(index.Hosts, opts.Hosts)
	if err != nil {
		return index, err
	}

	zipped := gzip.NewWriter(w)
	archive := &debugArchive{tar: tar.NewWriter(zipped), index: &index, freeBytes: cmp.Or(opts.MaxBytes, debugMaxBytes), stop: full}
	done := 0
	for part := range askDebugHosts(asking, agent, hosts, opts.CPU) {
		archive.addHost(part)
		done++
		c.cfg.Notify(Notice{Kind: NoticeProgress, Text: fmt.Sprintf("asked %d of %d hosts", done, len(hosts))})
	}

	slices.Sort(index.Collected)
	slices.SortStableFunc(index.Missing, func(a, b DebugGap) int { return cmp.Compare(a.Host, b.Host) })
	text, err := json.MarshalIndent(index, "", " ")
	archive.addFile("index.json", text)
	return index, cmp.Or(ctx.Err(), err, archive.err, archive.tar.Close(), zipped.Close())
}

// selectDebugHosts filters the hosts by name, keeping their order. If no names are given, it returns all hosts.
func selectDebugHosts(known []api.DebugHost, names []string) ([]api.DebugHost, error) {
	for _, name := range names {
		if !slices.ContainsFunc(known, func(h api.DebugHost) bool { return h.Name == name }) {
			return nil, api.Errorf(api.CodeNotFound, "debug: find host %q: the agent does not know it (ganglion hosts)", name)
		}
	}
	return slices.DeleteFunc(slices.Clone(known), func(h api.DebugHost) bool { return len(names) > 0 && !slices.Contains(names, h.Name) }), nil
}

// hostDebugResult is one host's answer to the request for its debug files.
type hostDebugResult struct {
	api.DebugFiles
	host string
	err  error
}

// askDebugHosts requests the debug files of the hosts concurrently. The returned channel delivers one result per host, even
// after ctx has ended, and the caller must drain it.
func askDebugHosts(ctx context.Context, agent *wire.Client, hosts []api.DebugHost, cpu time.Duration) <-chan hostDebugResult {
	q := url.Values{"cpu": {cpu.String()}, "events": {strconv.Itoa(min(api.MaxDebugEvents, debugEvents/max(len(hosts), 1)))}}
	parts, slots := make(chan hostDebugResult), make(chan struct{}, debugConcurrency)
	go func() {
		defer close(parts)
		var asking sync.WaitGroup
		defer asking.Wait()
		for _, h := range hosts {
			slots <- struct{}{}
			asking.Go(func() {
				defer func() { <-slots }()
				ctx, cancel := context.WithTimeoutCause(ctx, cpu+debugHostTimeout, fmt.Errorf("no answer within %v (gossip: %s)", cpu+debugHostTimeout, h.Status))
				defer cancel()
				part := hostDebugResult{host: h.Name}
				if err := agent.Get(ctx, "/v1/debug/"+url.PathEscape(h.Name), q, &part.DebugFiles); err != nil {
					part.err = cmp.Or(context.Cause(ctx), err)
				}
				parts <- part
			})
		}
	}()
	return parts
}

// debugArchive writes files below one directory, and keeps the first error.
type debugArchive struct {
	tar       *tar.Writer
	index     *DebugIndex
	freeBytes int         // how many more bytes of host files fit into the archive
	stop      func(error) // cancels the requests to the hosts
	err       error
}

var errDebugFull = errors.New("the archive has reached its size limit; name the host")

func (a *debugArchive) addHost(p hostDebugResult) {
	size := 0
	for name, data := range p.Files {
		size += len(data)
		if !isPlainFileName(name) || !isPlainFileName(p.host) {
			p.err = fmt.Errorf("it names a file %.80q", p.host+"/"+name)
		}
	}
	if p.err == nil && size > a.freeBytes {
		p.err = errDebugFull
		a.stop(p.err)
	}
	if p.err != nil {
		a.index.Missing = append(a.index.Missing, DebugGap{Host: p.host, Why: p.err.Error()})
		return
	}

	a.freeBytes -= size
	a.index.Collected = append(a.index.Collected, p.host)
	for _, name := range slices.Sorted(maps.Keys(p.Files)) {
		a.addFile("hosts/"+p.host+"/"+name, p.Files[name])
	}
	for _, name := range slices.Sorted(maps.Keys(p.Missing)) {
		a.index.Missing = append(a.index.Missing, DebugGap{p.host, name, p.Missing[name]})
	}
}

// isPlainFileName reports whether a name is safe in an archive: printable ASCII, with no space, path separator or leading
// dot.
func isPlainFileName(name string) bool {
	return name != "" && name[0] != '.' && !slices.ContainsFunc([]byte(name), func(b byte) bool { return b <= ' ' || b > '~' || b == '/' || b == '\\' })
}

func (a *debugArchive) addFile(name string, data []byte) {
	if a.err != nil {
		return
	}
	a.err = a.tar.WriteHeader(&tar.Header{Name: "ganglion-debug/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: a.index.Taken})
	if a.err == nil {
		_, a.err = a.tar.Write(data)
	}
	if a.err != nil {
		a.stop(a.err)
	}
}
