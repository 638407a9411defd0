package virtual

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// TestMeshSurvivesRandomMachineEvents takes five hosts through random events in the life of a machine. The operator types only what the
// product advises. After each event the apps run again, and the members are those that the operator has chosen.
func TestMeshSurvivesRandomMachineEvents(t *testing.T) {
	tiertest.Slow(t, movesVoter)
	seeds(t, 6, func(t *testing.T, seed uint64) {
		runLife(t, seed, []setup{byAdd, byHand, bySeeds}[seed%3], slices.Repeat([]func(*site){(*site).drawEvent}, eventsPerLife)...)
	})
}

// TestMeshSurvivesHostRenamesNewSubnetsAndRemovals has the events that the few random lives of one run may miss.
func TestMeshSurvivesHostRenamesNewSubnetsAndRemovals(t *testing.T) {
	tiertest.Slow(t, movesVoter)
	first := func(event func(*site, *Host)) func(*site) { return func(s *site) { event(s, s.Hosts[0]) } }
	second := func(event func(*site, *Host)) func(*site) { return func(s *site) { event(s, s.Hosts[1]) } }
	for name, c := range map[string]struct {
		setup setup
		event func(*site)
	}{
		"a new hostname":               {byHand, (*site).changeHostname},
		"a new subnet":                 {byHand, (*site).changeSubnet},
		"a host with init is removed":  {bySeeds, first((*site).removeHost)},
		"a host with seeds is removed": {bySeeds, second((*site).removeHost)},
		"a host with init leaves":      {bySeeds, first((*site).leaveMesh)},
		"a host with seeds leaves":     {bySeeds, second((*site).leaveMesh)},
		"a removed host gets a token":  {bySeeds, func(s *site) { s.removeHost(s.Hosts[1]); s.bringBack(s.Hosts[1], true) }},
	} {
		t.Run(name, func(t *testing.T) { runLife(t, 1, c.setup, c.event) })
	}
}

// runLife installs a mesh, and lets it settle after each event.
func runLife(t *testing.T, seed uint64, how setup, events ...func(*site)) {
	t.Parallel()
	Run(t, Config{Hosts: 5, Seed: seed, Uncounted: true}, func(t *testing.T, m *Mesh) {
		s := &site{Mesh: m, t: t, random: rand.New(rand.NewPCG(seed, 0)), setup: how, members: map[*Host]string{}}
		s.install()
		for _, event := range events {
			event(s)
			s.settle()
		}
	})
}

const (
	eventsPerLife = 5
	// lookAfter is when the operator first looks at the hosts after an event.
	lookAfter = 20 * time.Second
	// settleWithin includes the two minutes for which the failure gate stays shut.
	settleWithin = 6 * time.Minute
)

// setup is a documented way to install a mesh.
type setup string

const (
	byAdd   setup = "add NAME=HOST" // it writes name, and runs init and join
	byHand  setup = "init and join"
	bySeeds setup = "init, seeds and token_file"
)

// site is a mesh in the hands of an operator.
type site struct {
	*Mesh
	t      *testing.T
	random *rand.Rand
	setup  setup
	serial int // the last number that a new name or address has got

	members map[*Host]string // the machines that the operator has chosen, with their names in the mesh
	story   []string
}

func (s *site) tell(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	s.story = append(s.story, line)
	s.Note(line)
}

func (s *site) fail(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("%s\n\n%s", fmt.Sprintf(format, args...), strings.Join(s.story, "\n"))
}

// try types a command on a host, and returns its exit code and output.
func (s *site) try(h *Host, args ...string) (int, string) {
	code, out := clitest.Run(s.t.Context(), h.Client, args...)
	s.tell("%s$ ganglion %s: exit %d: %.400s", h.Name, strings.Join(args, " "), code, out)
	return code, out
}

// run types a command that has to succeed.
func (s *site) run(h *Host, args ...string) string {
	s.t.Helper()
	code, out := s.try(h, args...)
	if code != 0 {
		s.fail("ganglion %s has failed on %s", strings.Join(args, " "), h.Name)
	}
	return out
}

func (s *site) next() int {
	s.serial++
	return s.serial
}

// pick returns a random one of the hosts that meet cond, or nil.
func (s *site) pick(cond func(*Host) bool) *Host {
	hosts := slices.DeleteFunc(slices.Clone(s.Hosts), func(h *Host) bool { return !cond(h) })
	if len(hosts) == 0 {
		return nil
	}
	return hosts[s.random.IntN(len(hosts))]
}

func (s *site) isMember(h *Host) bool { return s.members[h] != "" }

// otherMember returns a member that runs and is not h.
func (s *site) otherMember(h *Host) *Host {
	return s.pick(func(other *Host) bool { return other != h && s.isMember(other) && other.Up() })
}

func (s *site) newToken(at *Host) string {
	return strings.Fields(s.run(at, "token", "create", "--ttl", "never"))[0]
}

// configureSeeds gives a host a token file, and the members as seeds.
func (s *site) configureSeeds(h *Host, token string) {
	h.seeds, h.token = nil, filepath.Join(h.dir, "token")
	for _, seed := range s.Hosts {
		if seed != h && s.isMember(seed) && len(h.seeds) < 3 {
			h.seeds = append(h.seeds, seed.Addr)
		}
	}
	if err := errors.Join(os.MkdirAll(h.dir, 0o700), os.WriteFile(h.token, []byte(token+"\n"), 0o600)); err != nil {
		s.t.Fatal(err)
	}
}

// install forms the mesh, with one host that never votes, and applies the apps.
func (s *site) install() {
	s.tell("installed by %s", s.setup)
	for _, h := range s.Hosts {
		h.MayLeave()
		if h.hostname = h.Name; s.setup == byAdd {
			h.called = h.Name
		}
	}
	first := s.Hosts[0]
	s.Hosts[4].voter = "never"

	first.init = s.setup == bySeeds
	if first.Start(); !first.init {
		s.run(first, "init")
	}
	s.members[first] = first.Name
	s.AwaitMembers(time.Minute, 1)

	token := s.newToken(first)
	for _, h := range s.Hosts[1:] {
		if s.setup == bySeeds {
			s.configureSeeds(h, token)
			h.Start()
		} else {
			h.Start()
			s.run(h, "join", first.Addr, "--token", token)
		}
		s.members[h] = h.Name
	}
	s.AwaitMembers(time.Minute, 5)
	s.AwaitVoters(time.Minute, 3)

	one := App("one", 1)
	one.Count, one.Singleton = nil, true
	s.Apply(App("web", 3), one)
	s.settle()
}

// pass lets time pass. It starts an agent that has ended by itself again, as its process does.
func (s *site) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); Sleep(time.Second) {
		for _, h := range s.Hosts {
			if h.On() && !h.Up() {
				h.CloseIdle()
				h.AwaitEnd()
				h.awaitsOperator = h.awaitsOperator || h.life.left.Load()
				h.Start()
			}
		}
	}
}

var adviceToJoin = regexp.MustCompile(`(?s)run on (\S+), with one of those:\s+ganglion join ADDRESS`)

// followAdvice reads the status on each member, and types the command that it advises. All members run.
func (s *site) followAdvice() {
	for _, h := range s.Hosts {
		if !s.isMember(h) || !h.Up() {
			continue
		}
		_, status := clitest.Run(s.t.Context(), h.Client, "status")
		if strings.Contains(status, "ganglion recover --lost") {
			s.fail("all hosts run, and %s advises to give some up:\n%s", h.Name, status)
		}
		if advice := adviceToJoin.FindStringSubmatch(status); advice != nil {
			at := s.pick(func(h *Host) bool { return s.members[h] == advice[1] })
			s.run(at, "join", s.otherMember(at).Addr)
			s.pass(5 * time.Second)
		}
	}
}

// settle lets the operator follow advice until the mesh is as the operator wants it.
func (s *site) settle() {
	s.pass(lookAfter)
	for end := time.Now().Add(settleWithin); ; s.pass(10 * time.Second) {
		err := s.check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			s.fail("after %s: %v", settleWithin, err)
		}
		s.followAdvice()
	}
}

// check returns an error unless the chosen machines are the members, no other has a mesh, and the apps run.
func (s *site) check() error {
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
	defer cancel()
	want := slices.Sorted(maps.Values(s.members))
	for _, h := range s.Up() {
		var v api.Version
		if err := h.Get(ctx, "/v1/version", nil, &v); err != nil {
			return err
		}
		if !s.isMember(h) {
			if v.Mesh != "" {
				s.fail("%s is not to be a member, and is in mesh %s", h.Name, v.Mesh)
			}
			continue
		}

		var hosts []api.Host
		if err := h.Get(ctx, "/v1/hosts", nil, &hosts); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
		var names []string
		for _, listed := range hosts {
			names = append(names, listed.Name)
		}
		if slices.Sort(names); v.Host != s.members[h] || !slices.Equal(names, want) || statustext.CountAlive(hosts) != len(want) {
			return fmt.Errorf("%s is host %s, and lists %v, %d of them alive; want host %s of %v", h.Name, v.Host, names, statustext.CountAlive(hosts), s.members[h], want)
		}
	}

	if about, err := s.About(ctx, s.otherMember(nil)); err != nil || len(about.Voters) != 3 {
		return fmt.Errorf("the voters are %v (%w)", about.Voters, err)
	}
	if web, one := s.History().Running("web"), s.History().Running("one"); len(web) != 3 || len(one) != 1 {
		return fmt.Errorf("these copies run: %v %v", web, one)
	}
	return nil
}
