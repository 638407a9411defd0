package virtual

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
)

// drawEvent lets one random event happen. The mesh keeps enough members for three voters, and has at most six.
func (s *site) drawEvent() {
	events := []func(){s.rebootOne, s.cutPower, s.changeHostname, s.changeAddress, s.changeSubnet, s.reinstall}
	mayVote := slices.DeleteFunc(slices.Clone(s.Hosts), func(h *Host) bool { return !s.isMember(h) || h.voter == "never" })
	if len(mayVote) > 3 {
		events = append(events, func() { s.removeHost(s.pick(s.isMember)) }, func() { s.leaveMesh(s.pick(s.isMember)) })
	}
	if former := s.pick(func(h *Host) bool { return !s.isMember(h) }); former != nil {
		events = append(events, func() { s.bringBack(former, former.token != "" && s.random.IntN(2) == 0) })
	}
	if len(s.Hosts) < 6 {
		events = append(events, s.cloneHost)
	}
	events[s.random.IntN(len(events))]()
}

// restart switches hosts off, in order or not, calls whileOff, and boots them within some seconds.
func (s *site) restart(hosts []*Host, whileOff func()) {
	orderly := s.random.IntN(2) == 0
	for _, h := range hosts {
		if orderly && h.Up() {
			h.ShutDown()
		}
		h.Crash()
	}
	s.pass(time.Duration(1+s.random.IntN(60)) * time.Second)

	whileOff()
	for _, i := range s.random.Perm(len(hosts)) {
		hosts[i].awaitsOperator = false
		hosts[i].Start()
		s.pass(time.Duration(s.random.IntN(3)) * time.Second)
	}
}

func (s *site) reboot(h *Host) {
	s.tell("%s reboots", h.Name)
	s.restart([]*Host{h}, func() {})
}

func (s *site) rebootOne() { s.reboot(s.pick((*Host).On)) }

func (s *site) cutPower() {
	hosts := slices.DeleteFunc(slices.Clone(s.Hosts), func(*Host) bool { return s.random.IntN(3) == 0 })
	s.tell("the power fails for %v", hosts)
	for _, h := range hosts {
		h.Crash()
	}
	s.restart(hosts, func() {})
}

func (s *site) changeHostname() {
	h := s.pick(s.isMember)
	h.hostname = fmt.Sprintf([]string{"shop-%d", "Shop-%d.example.org", "shop_%d"}[s.random.IntN(3)], s.next())
	s.tell("%s gets the hostname %s", h.Name, h.hostname)
	s.reboot(h)
}

func (s *site) changeAddress() {
	h, addr := s.pick(s.isMember), fmt.Sprintf("10.0.0.%d", 100+s.next())
	s.tell("%s boots at %s", h.Name, addr)
	s.restart([]*Host{h}, func() { h.Move(addr, h.seeds...) })
}

func (s *site) changeSubnet() {
	subnet := s.next()
	s.tell("all hosts boot in subnet %d", subnet)
	s.restart(s.Hosts, func() {
		for i, h := range s.Hosts {
			h.Move(fmt.Sprintf("10.0.%d.%d", subnet, i+1), h.seeds...)
		}
	})
}

// removeHost removes a host that runs, or one that is off. Its configuration stays, and it boots again.
func (s *site) removeHost(h *Host) {
	if s.random.IntN(2) == 0 {
		s.run(s.otherMember(h), "remove", s.members[h], "--yes")
	} else {
		s.tell("%s is switched off", h.Name)
		h.Crash()
		s.pass(time.Minute)
		s.run(s.otherMember(h), "remove", s.members[h], "--yes", "--force")
		h.Start()
	}
	delete(s.members, h)
	s.pass(time.Minute)
	s.reboot(h)
}

// leaveMesh lets a host leave, and edits its configuration only as far as the command advises.
func (s *site) leaveMesh(h *Host) {
	said := s.run(h, "leave", "--yes")
	delete(s.members, h)
	if strings.Contains(said, "remove init from its configuration") {
		h.init = false
	}
	if strings.Contains(said, "remove token_file from its configuration") {
		h.token = ""
	}
	s.pass(10 * time.Second)
	s.reboot(h)
}

// bringBack gives a former member a new hostname, and makes it join again: by hand, or by another token in its file.
func (s *site) bringBack(h *Host, byFile bool) {
	seed := s.otherMember(h)
	token := s.newToken(seed)
	s.tell("%s is to come back; by token_file: %t", h.Name, byFile)
	s.restart([]*Host{h}, func() {
		if h.hostname = fmt.Sprintf("new-%d", s.next()); h.called != "" {
			h.called = h.hostname
		}
		if byFile {
			s.configureSeeds(h, token)
		}
	})
	if !byFile {
		s.run(h, "join", seed.Addr, "--token", token)
	}
	s.members[h] = h.hostname
}

var adviceToRemove = regexp.MustCompile(`run ganglion (remove \S+ --force) on a member`)

// reinstall gives a member an empty disk, and joins it under its old name.
func (s *site) reinstall() {
	h := s.pick(s.isMember)
	s.tell("%s is installed anew", h.Name)
	s.restart([]*Host{h}, func() {
		h.rest()
		if err := os.RemoveAll(h.dir); err != nil {
			s.t.Fatal(err)
		}
		h.init, h.seeds, h.token, h.hostname = false, nil, "", s.members[h]
		if h.called != "" {
			h.called = s.members[h]
		}
	})
	s.pass(lookAfter)

	seed := s.otherMember(h)
	join := []string{"join", seed.Addr, "--token", s.newToken(seed)}
	code, said := s.try(h, join...)
	if advice := adviceToRemove.FindStringSubmatch(said); advice != nil {
		s.run(seed, append(strings.Fields(advice[1]), "--yes")...)
		s.run(h, join...)
	} else if code != 0 {
		s.fail("join has failed without advice")
	}
}

// cloneHost boots a copy of a member's disk beside it. The copy has the same hostname, or one of its own.
func (s *site) cloneHost() {
	original := s.pick(s.isMember)
	s.tell("%s is cloned", original.Name)
	original.ShutDown()
	clone := original.Clone()
	clone.MayLeave()
	clone.Addr = fmt.Sprintf("10.0.0.%d", 100+s.next())
	clone.called, clone.hostname, clone.voter = original.called, original.hostname, original.voter
	if s.random.IntN(2) == 0 {
		clone.hostname = clone.Name
	}
	original.Start()
	s.pass(time.Minute)
	clone.Start()
	s.pass(time.Minute)

	if _, said := s.try(clone, "status"); !strings.Contains(said, "ganglion join --name") {
		s.fail("the clone does not say what it is")
	}
	s.members[clone] = fmt.Sprintf("clone-%d", s.next())
	s.run(clone, "join", "--name", s.members[clone])
}
