package subscribers

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/rig"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

var absence = flag.Duration("absence", 0, "how long the durable consumer stays away at least, in a mesh of five")

const streamName = "ganglion-test"

// consumeAs runs a durable consumer as a user's program does, until stop is called.
func consumeAs(t testing.TB, u *User, hosts []*rig.Host, name string, got func(event []byte)) (stop func()) {
	t.Helper()
	nc := u.Connect(hosts, nats.PingInterval(3*time.Second)) // or the client takes minutes to leave a dead server
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	var c jetstream.Consumer
	waittest.For(t, "consumer "+name, func() (err error) {
		c, err = js.CreateOrUpdateConsumer(t.Context(), streamName, jetstream.ConsumerConfig{Durable: name})
		return err
	})
	var opts []jetstream.PullConsumeOpt
	if *absence == 0 {
		opts = append(opts, jetstream.PullExpiry(4*time.Second)) // the client notices a lost request sooner
	}
	running, err := c.Consume(func(m jetstream.Msg) { got(m.Data()); m.Ack() }, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(running.Stop)
	return func() { running.Stop(); nc.Flush(); nc.Close() }
}

func awaitVoters(t testing.TB, h *rig.Host, want int) (voters []string) {
	t.Helper()
	waittest.For(t, "voters", func() error {
		var m api.Mesh
		if err := h.Get("/v1/mesh", &m); err != nil || len(m.Voters) != want {
			return fmt.Errorf("they are %v: %w", m.Voters, err)
		}
		voters = m.Voters
		return nil
	})
	return voters
}

// awaitReplica waits until a voter has a whole replica of the stream.
func awaitReplica(t testing.TB, h *rig.Host) {
	t.Helper()
	waittest.For(t, "the replica of "+h.Name, func() error {
		_, err := os.Stat(filepath.Join(h.DataDir(), "stream", "now", "whole"))
		return err
	})
}

// Two durable consumers begin on a mesh of one host, and one of them goes away. The mesh grows, is
// cut, loses its leader, replaces that voter, and is recovered from the loss of its quorum. Both
// consumers get every event that a recorder has held.
func TestDurableConsumersGetEveryEvent(t *testing.T) {
	t.Parallel()
	size := 3
	if *absence > 0 {
		size = 5
	}
	r, outside := New(t, size+1)
	all, h1, spare := r.Hosts, r.Hosts[0], r.Hosts[size]
	live := []*rig.Host{h1}
	join := func(h *rig.Host) {
		h.StartAgent("--nats-stream")
		h.Must("join", live[0].Addr, "--token", strings.TrimSpace(live[0].Must("token", "create")))
		live = append(live, h)
	}
	lose := func(h *rig.Host) {
		h.Crash()
		live = slices.DeleteFunc(live, func(l *rig.Host) bool { return l == h })
	}
	h1.StartAgent("--nats-stream")
	h1.Must("init", "--name", "test")
	h1.Must("apply", h1.File("web.hcl", onEachHost("web")))
	ann := Login(t, outside, h1, h1.Addr)
	var stays, away Heard
	recorded := map[string]string{}
	check := func(after string, heard *Heard) {
		t.Helper()
		maps.Copy(recorded, Recorded(live[0]))
		t.Logf("after %s: all %d events within %s", after, len(recorded), waittest.For(t, "the events after "+after, func() error { return heard.Lacks(recorded) }))
	}
	consumeAs(t, ann, all, "stays", stays.Add)
	leave := consumeAs(t, ann, all, "away", away.Add)
	check("the start", &away)
	leave()
	left := time.Now()

	for _, h := range all[1:size] {
		join(h)
	}
	voters := awaitVoters(t, h1, 3)
	killCopy(t, live[size-1], "web")
	check("the joins", &stays)

	isVoter := func(h *rig.Host) bool { return slices.Contains(voters, h.Name) }
	cut := live[1+slices.IndexFunc(live[1:], isVoter)]
	r.Partition(slices.DeleteFunc(slices.Clone(live), func(h *rig.Host) bool { return h == cut }), []*rig.Host{cut})
	killCopy(t, cut, "web")
	killCopy(t, h1, "web")
	if *absence > 0 {
		time.Sleep(2 * time.Minute) // routes and gossip give the voter up
	}
	r.Heal()
	r.AwaitHosts(size)
	check("a cut", &stays)

	// Until the stream has been carried over, the first voter has its only replica.
	// In a long cut, another host has replaced the voter.
	for _, name := range awaitVoters(t, h1, 3) {
		awaitReplica(t, live[slices.IndexFunc(live, func(h *rig.Host) bool { return h.Name == name })])
	}
	dead := r.Leader()
	deadCopy := killCopy(t, dead, "web")
	check("an exit on the leader", &stays)
	web := Login(t, outside, live[0], live[slices.IndexFunc(live, func(h *rig.Host) bool { return h != dead })].Addr, "--app", "web")
	lose(dead)
	killCopy(t, live[0], "web")
	answersFor := func(run func(line string) (string, error), line string) (out string) {
		t.Helper()
		waittest.For(t, line+" answers for "+dead.Name, func() (err error) {
			out, err = run(line)
			if err != nil || !slices.ContainsFunc(strings.Split(out, "\n"), func(l string) bool { return strings.HasSuffix(l, "@"+dead.Name) }) {
				return fmt.Errorf("%s: %w", out, err)
			}
			return nil
		})
		return out
	}
	local := Local(t, live[len(live)-1])
	if out := answersFor(local.Run, "ganglion events --since 1h 'app.web.*.exited'"); !strings.Contains(out, "the latest events of "+dead.Name+" may be missing") {
		t.Errorf("events prints:\n%s", out)
	}
	t.Log(answersFor(local.Run, "ganglion why "+deadCopy)) // for a whole app, why leaves out a copy that was last ready
	if out := answersFor(web.Run, "ganglion events --since 1h"); strings.Contains(out, " host.") || strings.Contains(out, " leader.") {
		t.Errorf("the operator of web sees:\n%s", out)
	}
	check("the death of the leader", &stays)

	live[0].Must("remove", dead.Name, "--force", "--yes")
	join(spare)
	voters = awaitVoters(t, live[0], 3)
	killCopy(t, spare, "web")
	check("the replacement of a voter", &stays)
	answersFor(local.Run, "ganglion events --since 1h 'app.web.*.exited'")

	// The voter with the newest disk survives, once its replica has caught up.
	slices.Reverse(live)
	awaitReplica(t, live[slices.IndexFunc(live, isVoter)])
	var lost []string
	for _, h := range slices.DeleteFunc(slices.Clone(live), func(h *rig.Host) bool { return !isVoter(h) })[1:] {
		lose(h)
		lost = append(lost, h.Name)
	}
	killCopy(t, live[0], "web")
	live[0].Must("recover", "--lost", strings.Join(lost, ","), "--yes")
	check("recover", &stays)

	time.Sleep(time.Until(left.Add(*absence)))
	consumeAs(t, ann, live, "away", away.Add)
	check(fmt.Sprintf("an absence of %.0f s", time.Since(left).Seconds()), &away)
	for _, h := range []*Heard{&stays, &away} {
		h.mu.Lock()
		t.Logf("%d of %d events came more than once", len(slices.DeleteFunc(slices.Collect(maps.Values(h.times)), func(n int) bool { return n == 1 })), len(h.times))
		h.mu.Unlock()
	}
	if out := ann.Must("nats " + ann.toolFlags(live[0]) + " consumer report " + streamName); !strings.Contains(out, "away") {
		t.Errorf("the nats tool reports:\n%s", out)
	}
}

// toolFlags connect the nats tool to a voter.
func (u *User) toolFlags(h *rig.Host) string {
	cert, key, ca := u.Files()
	return fmt.Sprintf("-s tls://%s:4222 --tlscert %q --tlskey %q --tlsca %q", h.Addr, cert, key, ca)
}

// The stream is turned on host by host. Meanwhile the mesh says that the hosts differ, and serves plain
// subscribers. It then has the events from before. Turned off on one voter, it leaves nothing there,
// and goes on.
func TestStreamIsTurnedOnHostByHost(t *testing.T) {
	t.Parallel()
	r, outside := New(t, 3)
	r.Start()
	h1, h3 := r.Hosts[0], r.Hosts[2]
	AwaitServers(t, r.Hosts, 3)
	h1.Must("apply", h1.File("web.hcl", onEachHost("web")))
	ann := Login(t, outside, h1, h1.Addr)
	restart := func(h *rig.Host, flags ...string) {
		h.StopAgent()
		h.StartAgent(flags...)
	}
	plain, before := Subscribe(t, ann.Connect(r.Hosts[2:]), "ganglion.test.app.>"), Recorded(h1)
	restart(h1, "--nats-stream")
	killCopy(t, h1, "web")
	awaitExits(t, h1, plain, before)
	awaitText(t, func() string { out, _, _ := h3.CLI("hosts"); return out }, "nats_stream is on here, but off on h2, h3")

	restart(r.Hosts[1], "--nats-stream")
	restart(h3, "--nats-stream")
	var durable Heard
	consumeAs(t, ann, r.Hosts[:2], "audit", durable.Add)
	waittest.For(t, "all events", func() error { return durable.Lacks(Recorded(h1)) })

	restart(h3)
	waittest.Until(t, "the replica is deleted", func() bool {
		_, err := os.Stat(filepath.Join(h3.DataDir(), "stream"))
		return errors.Is(err, os.ErrNotExist)
	})
	before = Recorded(h1)
	killCopy(t, h1, "web")
	awaitExits(t, h1, &durable, before)
}

// awaitExits waits until the exits that are not in before have been recorded and heard.
func awaitExits(t *testing.T, h *rig.Host, heard *Heard, before map[string]string) {
	t.Helper()
	waittest.For(t, "the exits", func() error {
		exits := Recorded(h)
		maps.DeleteFunc(exits, func(id, event string) bool { return before[id] != "" || !strings.Contains(event, "app.exited") })
		if len(exits) == 0 {
			return errors.New("none is recorded")
		}
		return heard.Lacks(exits)
	})
}

// The disk of the voter in a mesh of two fills up. The mesh says so and serves plain subscribers
// meanwhile. With room, the stream catches up.
func TestEventStreamReportsAFullDiskAndCatchesUpAfterwards(t *testing.T) {
	t.Parallel()
	r, outside := New(t, 2)
	h1, h2 := r.Hosts[0], r.Hosts[1]
	if err := errors.Join(os.MkdirAll(h1.DataDir(), 0o755), syscall.Mount("tmpfs", h1.DataDir(), "tmpfs", 0, "size=96m,mode=755")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Unmount(h1.DataDir(), syscall.MNT_DETACH) })
	h2.Flags = []string{"--voter", "never"}
	r.Start("--nats-stream")
	h1.Must("apply", h1.File("web.hcl", onEachHost("web")))
	ann := Login(t, outside, h1, h1.Addr)
	var durable Heard
	consumeAs(t, ann, r.Hosts[:1], "audit", durable.Add)
	hosts := func() string { out, errs, _ := h1.CLI("hosts"); return out + errs }
	killCopy(t, h2, "web")
	waittest.For(t, "the events of both hosts", func() error { return durable.Lacks(Recorded(h1)) })

	nc := ann.Connect(r.Hosts[:1])
	plain, before := Subscribe(t, nc, "ganglion.test.app.>"), Recorded(h1)
	filler := filepath.Join(h1.DataDir(), "filler")
	if err := os.WriteFile(filler, make([]byte, 96<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	awaitText(t, hosts, "has stopped its replica")
	killCopy(t, h2, "web")
	awaitExits(t, h1, plain, before)
	if nc.Stats().Reconnects > 0 {
		t.Error("the plain subscriber was disconnected")
	}
	os.Remove(filler)
	waittest.For(t, "the events of the full disk", func() error { return durable.Lacks(Recorded(h1)) })
	waittest.Until(t, "the trouble is over", func() bool { out := hosts(); return strings.Contains(out, "h2") && !strings.Contains(out, "stream") })
}
