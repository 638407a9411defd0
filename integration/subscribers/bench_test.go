package subscribers

import (
	"bytes"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

func median(d []time.Duration) float64 {
	return float64(slices.Sorted(slices.Values(d))[len(d)/2]) / float64(time.Millisecond)
}

// BenchmarkExitToSubscriber measures from the SIGKILL of a copy in a mesh of three to its event at a
// plain subscriber and at a durable consumer outside, beside a bare publish through one server.
// Events wait 40 ms for their fsync. Each figure is the median of 30.
func BenchmarkExitToSubscriber(b *testing.B) {
	const copies = 30
	r, outside := New(b, 3)
	r.Start("--nats-stream")
	h1 := r.Hosts[0]
	awaitVoters(b, h1, 3)
	ann := Login(b, outside, h1, h1.Addr)
	arrivals := func() (chan time.Time, func([]byte)) {
		c := make(chan time.Time, 4*copies)
		return c, func(event []byte) {
			if bytes.Contains(event, []byte("app.exited")) {
				c <- time.Now()
			}
		}
	}
	atPlain, toPlain := arrivals()
	atDurable, toDurable := arrivals()
	atBare, toBare := arrivals()
	h1.Must("apply", h1.File("web.hcl", fmt.Sprintf("app \"web\" {\n count = %d\n run { command = [\"/bin/sleep\", \"100000\"] }\n}\n", copies)))
	time.Sleep(30 * time.Second) // the voters build their stream, and the publishers settle
	consumeAs(b, ann, r.Hosts, "bench", toDurable)
	subscriber := ann.Connect(r.Hosts)
	subscriber.Subscribe("ganglion.test.app.>", func(m *nats.Msg) { toPlain(m.Data) })
	subscriber.Flush()
	publisher := bareNATS(b, toBare)
	after := func(began time.Time, c chan time.Time) time.Duration {
		select {
		case at := <-c:
			return at.Sub(began)
		case <-time.After(waittest.Timeout):
			b.Fatal("the event does not arrive")
			return 0
		}
	}
	var plain, durable, bare []time.Duration
	for b.Loop() {
		var st topology.AppStatus
		if err := h1.Client().Get(b.Context(), "/v1/status", url.Values{"app": {"web"}}, &st); err != nil {
			b.Fatal(err)
		}
		for _, c := range st.Copies {
			if c.Pid == 0 {
				b.Fatalf("%s does not run", c.ID)
			}
			time.Sleep(700 * time.Millisecond) // the events of the last restart are through
			began := time.Now()
			syscall.Kill(c.Pid, syscall.SIGKILL)
			plain, durable = append(plain, after(began, atPlain)), append(durable, after(began, atDurable))
			began = time.Now()
			publisher.Publish("bare", []byte("app.exited"+strings.Repeat(" ", 400)))
			bare = append(bare, after(began, atBare))
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(plain), "plain-ms")
	b.ReportMetric(median(durable), "durable-ms")
	b.ReportMetric(median(bare), "bare-ms")
	b.ReportMetric(median(plain)/median(bare), "plain/bare")
	b.ReportMetric(median(durable)/median(bare), "durable/bare")
	b.ReportMetric(median(durable)/median(plain), "durable/plain")
}

// bareNATS starts a server with one subscriber, and returns a connection to it.
func bareNATS(b *testing.B, got func([]byte)) *nats.Conn {
	ns, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true})
	if err != nil {
		b.Fatal(err)
	}
	ns.Start()
	b.Cleanup(ns.Shutdown)
	waittest.Until(b, "the server", func() bool { return ns.ReadyForConnections(time.Second) })
	connect := func() *nats.Conn {
		nc, err := nats.Connect(ns.ClientURL())
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(nc.Close)
		return nc
	}
	subscriber := connect()
	subscriber.Subscribe("bare", func(m *nats.Msg) { got(m.Data) })
	subscriber.Flush()
	return connect()
}

// BenchmarkIdleStream runs two idle meshes of four hosts side by side, with the stream on and off.
// It prints the mean share of a core and the own memory of the voters, and those of the fourth host.
func BenchmarkIdleStream(b *testing.B) {
	const settle, window = 45 * time.Second, time.Minute
	kinds := map[string][]*rig.Host{}
	for state, flags := range map[string][]string{"on": {"--nats-stream"}, "off": nil} {
		r := rig.New(b, 4)
		r.Start(flags...)
		voters := awaitVoters(b, r.Hosts[0], 3)
		for _, h := range r.Hosts {
			kind := map[bool]string{true: "voter", false: "agent"}[slices.Contains(voters, h.Name)] + "-" + state
			kinds[kind] = append(kinds[kind], h)
		}
	}
	mean := func(of func(pid int) float64) map[string]float64 {
		means := map[string]float64{}
		for kind, hosts := range kinds {
			for _, h := range hosts {
				means[kind] += of(h.Pid()) / float64(len(hosts))
			}
		}
		return means
	}
	share := func(pid int) float64 { return 100 * float64(rig.CPUTime(b, pid)) / float64(window) }
	for b.Loop() {
		time.Sleep(settle)
		before := mean(share)
		time.Sleep(window)
		cpu, memory := mean(share), mean(func(pid int) float64 { return ownMemory(b, pid) })
		for kind := range kinds {
			cpu[kind] -= before[kind]
			b.ReportMetric(cpu[kind], kind+"-cpu-%")
			b.ReportMetric(memory[kind], kind+"-own-MB")
		}
		for _, kind := range []string{"voter", "agent"} {
			b.ReportMetric(cpu[kind+"-on"]/cpu[kind+"-off"], kind+"-cpu-on/off")
			b.ReportMetric(memory[kind+"-on"]/memory[kind+"-off"], kind+"-memory-on/off")
		}
	}
	b.ReportMetric(0, "ns/op")
}

// ownMemory returns the resident memory of a process that is no file, in MB.
func ownMemory(b *testing.B, pid int) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, found := strings.Cut(string(status), "RssAnon:")
	if !found {
		b.Fatalf("memory of process %d: %v", pid, err)
	}
	kB, _ := strconv.ParseFloat(strings.Fields(rest)[0], 64)
	return kB / 1024
}
