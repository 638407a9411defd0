//go:build linux

package peers

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"
)

const manyCopies = 30

// scenario is the work that each side does.
type scenario struct {
	*cluster
	system
	figures column
}

func (s scenario) play(on side) {
	s.form()
	s.ship(deployRows, firstWeb, defaultOrder)
	if on != releaseSide { // the baseline has no update.order
		s.underLoad(stopFirstRequests, s.hosts, func(*load) { s.ship(stopFirstRows, secondWeb, stopFirst) })
	}
	s.underLoad(updateRequests, s.hosts, func(*load) { s.ship(updateRows, thirdWeb, defaultOrder) })
	s.idle()
	s.askStatus()
	s.grow() // before any fault, whose traces would slow it down
	s.underLoad(killRequests, s.hosts, func(*load) { s.killCopies() })
	s.note(returned, s.powerOn(s.lose(followerRows, s.byRole()[1])).Seconds())
	lost := s.lose(leaderRows, s.byRole()[0])
	if on != processSide && on != releaseSide { // these faults take minutes, and no driver has a part in them
		s.powerOn(lost)
		s.breakHalf()
	}
}

func (s scenario) note(r row, value float64) {
	s.figures[r] = value
	s.b.Logf("%s: %s", r.label, r.format(value))
}

func (s scenario) noteSince(r row, begun time.Time) { s.note(r, time.Since(begun).Seconds()) }

// answer is of one copy of web.
type answer struct {
	version tag
	started int64 // Unix time in nanoseconds
}

// serving returns the answers of the copies that a relay finds and reaches.
func (s scenario) serving() (answers []answer) {
	for line := range strings.Lines(s.get(s.via, relayPort, "/all")) {
		var a answer
		if _, err := fmt.Sscan(line, &a.version, &a.started); err == nil && !slices.Contains(answers, a) {
			answers = append(answers, a)
		}
	}
	return answers
}

// placement returns the number of web's processes on each host.
func (s scenario) placement() (counts []float64) {
	for _, h := range s.hosts {
		counts = append(counts, float64(len(h.copies())))
	}
	return counts
}

// byRole returns the hosts, the leader first.
func (s scenario) byRole() []*host {
	var i int
	s.await("a host leads", func() bool { i = slices.IndexFunc(s.hosts, s.leads); return i >= 0 })
	return slices.Concat(s.hosts[i:], s.hosts[:i])
}

func (s scenario) underLoad(rows requestRows, hosts []*host, step func(*load)) *load {
	l := s.startLoad(hosts)
	step(l)
	l.stop()
	s.note(rows.failed, float64(l.failed))
	s.note(rows.slow, float64(l.slow))
	return l
}

func (s scenario) form() {
	var unit string
	for _, h := range s.hosts {
		unit = s.install(h)
		h.sh("systemctl add-wants multi-user.target %s; sync --file-system %s", unit, dataDisk)
		h.bare = h.footprint()
	}
	begun, started := time.Now(), make(chan error, hostCount)
	for _, h := range s.hosts {
		go func() { started <- h.try("systemctl", "start", unit).err }()
	}
	for range s.hosts {
		check(s.b, <-started)
	}
	s.join()
	s.noteSince(joined, begun)
	s.await("all hosts vote", s.whole)
	s.noteSince(voting, begun)
	s.startRelays()
	for _, h := range s.hosts {
		s.await("the relay of "+h.Name+" answers", func() bool { return s.get(h, relayPort, "/") != "" })
	}
}

func (s scenario) ship(rows shipRows, version tag, policy order) {
	command := s.deploy(version, policy)
	cpu, received := meter(s.hosts, (*host).cpuSeconds), meter(s.hosts, (*host).receivedMB)
	begun, ended := time.Now(), make(chan outcome, 1)
	go func() { ended <- s.via.try(command...) }()
	census := func() (fresh, all int) {
		if len(ended) > 0 { // a failed command ends the wait
			o := <-ended
			check(s.b, o.err)
			ended <- o
		}
		answers := s.serving()
		return count(answers, func(a answer) bool { return a.version == version }), len(answers)
	}
	s.await("a new copy answers", func() bool { fresh, _ := census(); return fresh > 0 })
	s.noteSince(rows.first, begun)
	s.await("only new copies answer", func() bool { fresh, all := census(); return fresh >= hostCount && fresh == all })
	s.noteSince(rows.all, begun)
	o := <-ended
	check(s.b, o.err)
	s.note(rows.command, o.wall.Seconds())
	s.note(rows.cpu, sum(cpu())+o.cpu.Seconds())
	s.note(rows.received, sum(received()))
}

// idle takes the medians of three spans, because a system may still clean up after the update in one of them.
func (s scenario) idle() {
	hosts := s.byRole()
	time.Sleep(5 * time.Second) // the same rest for all sides
	var leader, follower, writes []float64
	for range 3 {
		written, cpu, begun := meter(hosts, (*host).writtenMB), meter(hosts, (*host).cpuSeconds), time.Now()
		time.Sleep(*idleSpan)
		used, span := cpu(), time.Since(begun).Seconds()
		leader, follower = append(leader, used[0]/span), append(follower, sum(used[1:])/(hostCount-1)/span)
		writes = append(writes, sum(written())/hostCount/time.Since(begun).Hours())
	}
	s.note(idleLeader, 100*median(leader))
	s.note(idleFollower, 100*median(follower))
	if *idleSpan >= 3*time.Minute { // in shorter spans the hosts still write for the deploy
		s.note(idleWrites, 24*median(writes))
	}
	s.weigh(idleMemory)
}

// weigh notes how much the system adds to a host, on average.
func (s scenario) weigh(rows memoryRows) {
	var added footprint
	for _, h := range s.hosts {
		f := h.footprint()
		added.mb += f.mb - h.bare.mb
		added.anonymousMB += f.anonymousMB - h.bare.anonymousMB
		added.processes += f.processes - h.bare.processes
	}
	s.note(rows.all, added.mb/hostCount)
	s.note(rows.anonymous, added.anonymousMB/hostCount)
	s.note(rows.processes, added.processes/hostCount)
}

func (s scenario) askStatus() {
	var wall, cpu []float64
	for i := range 5 * hostCount {
		o := s.hosts[i%hostCount].try(s.status()...)
		check(s.b, o.err)
		wall, cpu = append(wall, o.wall.Seconds()), append(cpu, o.cpu.Seconds())
	}
	s.note(statusWall, 1000*median(wall))
	s.note(statusCPU, 1000*median(cpu))
}

// killCopies kills each copy once, so that no back-off grows.
func (s scenario) killCopies() {
	var pids []int
	for _, h := range s.hosts {
		pids = append(pids, h.copies()...)
	}
	if len(pids) != hostCount {
		s.b.Fatalf("web has the processes %v, want %d", pids, hostCount)
	}
	var running, answering []float64
	for _, pid := range pids {
		killed := time.Now()
		check(s.b, syscall.Kill(pid, syscall.SIGKILL))
		var newest int64
		s.await("a new process answers", func() bool {
			for _, a := range s.serving() {
				newest = max(newest, a.started)
			}
			return newest > killed.UnixNano()
		})
		running, answering = append(running, time.Unix(0, newest).Sub(killed).Seconds()), append(answering, time.Since(killed).Seconds())
	}
	s.note(killRunning, median(running))
	s.note(killServing, median(answering))
}

func (s scenario) scaleTo(n int) {
	s.scale(n)
	s.await(fmt.Sprint(n, " copies answer"), func() bool { return len(s.serving()) == n && int(sum(s.placement())) == n })
}

// spread gives each host one copy, so that all sides begin a step alike. Nomad scores only a random sample of the hosts
// for each copy, so it may need many tries.
func (s scenario) spread() {
	for tries := 0; slices.Min(s.placement()) == 0; tries++ {
		if tries == 20 {
			s.b.Fatalf("the hosts have %v copies, want one each", s.placement())
		}
		s.scaleTo(1)
		s.scaleTo(hostCount)
	}
}

func (s scenario) lose(rows lossRows, lost *host) *host {
	s.spread()
	others := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h == lost })
	s.via = others[0]
	l := s.underLoad(rows.requests, others, func(l *load) {
		begun := time.Now()
		check(s.b, lost.crash())
		if !poll(lossLimit, func() bool { return len(s.serving()) == hostCount }) {
			s.note(rows.replaced, overLimit)
			return
		}
		s.noteSince(rows.replaced, begun)
		s.await("requests succeed again", l.calm)
	})
	s.note(rows.late, float64(l.late))
	s.note(rows.badSeconds, float64(len(l.badSeconds)))
	return lost
}

// powerOn returns the time until the host serves.
func (s scenario) powerOn(h *host) time.Duration {
	s.scale(1) // so that the host gets a copy afterwards
	s.resetNetwork(h)
	begun := time.Now()
	h.PowerOn(s.b)
	s.await(h.Name+" serves again", func() bool { return s.get(h, relayPort, "/one") != "" })
	took := time.Since(begun)
	s.await("all hosts vote again", s.whole)
	s.scaleTo(hostCount)
	return took
}

func (s scenario) grow() {
	cpu, begun := meter(s.hosts, (*host).cpuSeconds), time.Now()
	s.scaleTo(manyCopies)
	s.noteSince(grown, begun)
	s.note(growthCPU, sum(cpu()))
	s.weigh(grownMemory)
	s.scaleTo(hostCount)
	s.note(crowded, slices.Max(s.placement()))
}

func count[T any](all []T, match func(T) bool) int {
	return len(all) - len(slices.DeleteFunc(slices.Clone(all), match))
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
