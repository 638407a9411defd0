package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/integration/rig"
)

// BenchmarkServiceAddress measures connections through a service address and direct ones to a
// copy on another host, in random turns. The service has copies on two hosts, so that its rules can repeat a SYN.
func BenchmarkServiceAddress(b *testing.B) {
	r := rig.New(b, 3)
	startLabelled(r)
	client := r.Hosts[0]
	client.Must("apply", client.File("web.hcl", echoApp("web", "", fmt.Sprintf("count = 2\nplace { require = [\"name != '%s'\"] }", client.Name))))
	st, _ := status(client, "web")
	addrs := [2]string{fmt.Sprintf("%s:%d", st.Copies[0].Addr, st.Copies[0].Ports["http"]), awaitBackends(b, client, "web", 2)}
	dial := func(i int) net.Conn {
		conn, err := client.Dial(context.Background(), "tcp", addrs[i])
		if err != nil {
			b.Fatal(err)
		}
		return conn
	}
	var bulk, kept, fresh [2][]time.Duration
	timed := func(into *[]time.Duration, f func() error) {
		begun := time.Now()
		if err := f(); err != nil {
			b.Fatal(err)
		}
		*into = append(*into, time.Since(begun))
	}
	block := make([]byte, 1<<20)
	for b.Loop() {
		for range 100 {
			conns, order := [2]net.Conn{dial(0), dial(1)}, rand.Perm(2)
			for range 200 {
				i := rand.IntN(2)
				timed(&kept[i], func() error { _, err := askEcho(conns[i], time.Minute); return err })
			}
			for _, i := range order {
				timed(&bulk[i], func() (err error) {
					_, err = conns[i].Write([]byte("sink\n"))
					for n := 0; n < 128 && err == nil; n++ {
						_, err = conns[i].Write(block)
					}
					return err
				})
				conns[i].Close()
			}
			for range 40 {
				i := rand.IntN(2)
				timed(&fresh[i], func() error { _, err := call(client, "tcp", addrs[i], time.Minute); return err })
			}
		}
	}
	median := func(d []time.Duration) float64 { return micros(slices.Sorted(slices.Values(d)), 0.5) }
	ratio := func(d [2][]time.Duration) float64 { return median(d[1]) / median(d[0]) }
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(128*8*1.048576/median(bulk[0])*1000, "direct-Gbit/s")
	b.ReportMetric(1/ratio(bulk), "throughput/direct")
	b.ReportMetric(median(kept[0]), "direct-p50-µs")
	b.ReportMetric(ratio(kept), "latency/direct")
	b.ReportMetric(ratio(fresh), "new-connection/direct")
}

// BenchmarkServicesAtScale runs apps of 10 copies on five hosts, and measures how long it takes
// until the kernels of all hosts refuse an app that was stopped, and what the idle agents cost.
// Each size runs with and without ports; without them there is no table.
func BenchmarkServicesAtScale(b *testing.B) {
	for _, apps := range []int{100, 1000} {
		for _, port := range []string{"", `port "http" {}`} {
			b.Run(fmt.Sprintf("%d apps, ports %v", apps, port != ""), func(b *testing.B) { benchmarkScale(b, apps, port) })
		}
	}
}

func benchmarkScale(b *testing.B, apps int, port string) {
	r := rig.New(b, 5)
	r.Start()
	first := r.Hosts[0]
	awaitAllVoters(b, r)

	for begin := 0; begin < apps; begin += 100 {
		var text strings.Builder
		for i := begin; i < begin+100; i++ {
			fmt.Fprintf(&text, "app \"a%d\" {\ncount = 10\nrun { command = [\"/bin/sleep\", \"100000\"] }\nupdate { healthy_for = \"1ms\" }\n%s\n}\n", i, port)
		}
		first.Must("apply", "--timeout", "10m", first.File("apps.hcl", text.String()))
	}
	b.ReportMetric(0, "ns/op")
	if port != "" {
		first.Must("apply", first.File("web.hcl", echoApp("web", "", "count = 10\nstop { delay = \"1m\" }")))
		addr := awaitBackends(b, first, "web", 10)
		first.Must("stop", "--detach", "web") // the copies run on, so only the table can refuse
		begun := time.Now()
		for _, h := range r.Hosts {
			rig.Await(b, func() error {
				if _, err := call(h, "tcp", addr, time.Second); err == nil {
					return fmt.Errorf("%s still reaches web", h.Name)
				}
				return nil
			})
		}
		b.ReportMetric(time.Since(begun).Seconds()*1000, "ms-to-all-kernels")
	}

	const idle = 30 * time.Second
	time.Sleep(idle) // until the copies are stable
	leader, before := r.Leader(), map[*rig.Host]time.Duration{}
	for _, h := range r.Hosts {
		before[h] = rig.CPUTime(b, h.Pid())
	}
	time.Sleep(idle)

	others := 0.0
	for _, h := range r.Hosts {
		if share := 100 * (rig.CPUTime(b, h.Pid()) - before[h]).Seconds() / idle.Seconds(); h == leader {
			b.ReportMetric(share, "leader-%core")
		} else {
			others += share / float64(len(r.Hosts)-1)
		}
	}
	b.ReportMetric(others, "agent-%core")
}
