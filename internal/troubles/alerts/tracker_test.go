package alerts

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

const after = 2 * time.Minute

// sender is the shell of a Tracker, with a webhook that records what it takes.
type sender struct {
	Tracker
	now    time.Time
	stored []state.Alert
	down   bool
	dies   bool // between the next post and the store of its outcome
	got    []post
}

type post struct {
	at  time.Time
	due []state.Alert
}

func newSender() *sender { return &sender{now: time.Unix(1e9, 0)} }

func (s *sender) look(seen troubles.Alarms) {
	s.now = s.now.Add(CheckInterval(after))
	s.stored = s.Step(s.now, after, seen, s.stored)
	due := s.Due(s.now, s.stored)
	if len(due) == 0 {
		return
	}
	if s.ScheduleNextPost(s.now, after, !s.down); s.down {
		return
	}
	if s.got = append(s.got, post{s.now, due}); s.dies {
		s.Tracker, s.dies = Tracker{}, false
		return
	}
	s.stored = MarkDelivered(s.stored, due)
}

func (s *sender) run(d time.Duration, seen troubles.Alarms) {
	for range d / CheckInterval(after) {
		s.look(seen)
	}
}

// heard returns what the webhook has got of a trouble: b for a beginning, e for an end.
func (s *sender) heard(key string) (text string) {
	for _, p := range s.got {
		if i := indexOf(p.due, key); i >= 0 {
			if !p.due[i].Sent {
				text += "b"
			}
			if p.due[i].Until != 0 {
				text += "e"
			}
		}
	}
	return text
}

func down(keys ...string) (seen troubles.Alarms) {
	for _, key := range keys {
		seen.List = append(seen.List, troubles.Alarm{Trouble: troubles.Trouble{Key: key, Text: key + " is down."}})
	}
	return seen
}

// TestAlertsUnderRandomOutagesAndElections: subjects have long outages and short faults, with rests between them. Leaders
// change and the webhook fails at random. Each outage is sent once with its end, and no fault is. Only
// a sender that dies right after a post may repeat one, and the webhook is never left with a wrong state.
func TestAlertsUnderRandomOutagesAndElections(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 300) {
		rng, s := rand.New(rand.NewPCG(seed, 1)), newSender()
		type subject struct {
			left, outages int // looks until the next change
			down          bool
		}
		subjects, deaths := make([]subject, 1+rng.IntN(20)), seed%3 == 0
		looks := func(d time.Duration) int { return int(d / CheckInterval(after)) }
		calm := 0 // looks until the next fault of the sender
		for i := 0; i < 3000; i++ {
			if calm--; calm == looks(3*after) {
				s.down = false
			} else if calm <= 0 && i < 2500 {
				calm = looks(4*after) + rng.IntN(20)
				if s.down = rng.IntN(2) == 0; !s.down {
					s.Tracker, s.dies = Tracker{}, deaths
				}
			}
			var seen troubles.Alarms
			for n := range subjects {
				x := &subjects[n]
				if x.left--; x.left <= 0 {
					x.down, x.left = !x.down && i < 2500, looks(4*after)+rng.IntN(100)
					if x.down && rng.IntN(2) == 0 {
						x.left = 1 + rng.IntN(looks(after))
					} else if x.down {
						x.outages++
					}
				}
				if x.down {
					seen.List = append(seen.List, troubles.Alarm{Trouble: troubles.Trouble{Key: fmt.Sprint(n), Text: fmt.Sprint("words ", i)}})
				}
			}
			s.look(seen)
		}
		for n, x := range subjects {
			got := []byte(s.heard(fmt.Sprint(n)))
			if deaths {
				got = slices.Compact(got)
			}
			if want := slices.Repeat([]byte("be"), x.outages); !slices.Equal(got, want) {
				t.Fatalf("seed %d: subject %d had %d outages, and the webhook got %s", seed, n, x.outages, got)
			}
		}
		if len(s.stored)+len(s.histories) > 0 {
			t.Fatalf("seed %d: left over: %v, %v", seed, s.stored, s.histories)
		}
	}
}

func TestAlertsAreDelayedBeforeSending(t *testing.T) {
	planned, starting := down("a"), troubles.Alarms{Pending: map[string]bool{"a": true}}
	planned.List[0].Planned = true
	type stretch struct {
		d    time.Duration
		seen troubles.Alarms
	}
	for name, c := range map[string]struct {
		cycle []stretch
		times int
		want  string
	}{
		"short faults":              {[]stretch{{30 * time.Second, down("a")}, {40 * time.Second, down()}}, 50, ""},
		"a crash loop":              {[]stretch{{50 * time.Second, down("a")}, {20 * time.Second, down()}}, 50, "b"},
		"a slow start after outage": {[]stretch{{3 * time.Minute, down("a")}, {time.Hour, starting}}, 2, "b"},
		"a reboot":                  {[]stretch{{8 * time.Minute, planned}, {time.Hour, down()}}, 2, ""},
		"a reboot without an end":   {[]stretch{{11 * time.Minute, planned}}, 1, "b"},
	} {
		s := newSender()
		for _, x := range slices.Repeat(c.cycle, c.times) {
			s.run(x.d, x.seen)
		}
		if got := s.heard("a"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAlertIsDeliveredAfterWebhookRecovers(t *testing.T) {
	s := newSender()
	s.down = true
	s.run(5*time.Minute, down("a"))
	s.run(time.Hour, down())
	s.down = false
	s.run(maxRetry, down())
	if len(s.got) != 1 || s.heard("a") != "be" || s.got[0].due[0].Until-s.got[0].due[0].Since != 300 {
		t.Errorf("got %+v", s.got)
	}
}

func TestManyAlertsAreBatchedIntoFewMessages(t *testing.T) {
	s := newSender()
	var keys []string
	for i := range 1000 {
		keys = append(keys, fmt.Sprint(i))
	}
	for n := 20; n <= len(keys); n += 70 { // for more than two minutes
		s.look(down(keys[:n]...))
	}
	s.run(3*after, down(keys...))
	s.Tracker = Tracker{}
	s.run(3*after, down(keys...))
	if len(s.got) > 2 || len(s.stored) != state.MaxAlerts || s.heard(moreKey) != "b" {
		t.Errorf("%d messages, %d alerts, of the rest: %q", len(s.got), len(s.stored), s.heard(moreKey))
	}
	s.run(time.Hour, down("999"))
	if len(s.got) > 5 || len(s.stored) != 1 || s.heard(moreKey) != "be" || s.heard("999") != "b" || s.heard("0") != "be" {
		t.Errorf("%d messages, and the alerts %v", len(s.got), s.stored)
	}
}

// TestExactlyOneSurvivorAlertsOnLeaderLoss: of some survivors, of which some cannot reach the webhook, exactly one sends
// the loss of the leader and its end.
func TestExactlyOneSurvivorAlertsOnLeaderLoss(t *testing.T) {
	for _, seed := range tiertest.Seeds(t, 300) {
		rng := rand.New(rand.NewPCG(seed, 2))
		type survivor struct {
			NoLeaderTracker
			own  []state.Alert
			mute bool
		}
		hosts := make([]survivor, 1+rng.IntN(4))
		for i := range hosts {
			hosts[i].mute = rng.IntN(3) == 0
		}
		first := rng.IntN(len(hosts))
		hosts[first].mute = false
		restarts, got := 20+rng.IntN(80), ""
		for i := range 200 {
			now := time.Unix(1e9, 0).Add(time.Duration(i) * CheckInterval(after))
			covered := slices.IndexFunc(hosts, func(h survivor) bool { return len(h.own) > 0 && h.own[0].Sent }) // gossip takes one look
			for rank := range hosts {
				h := &hosts[rank]
				if i == restarts && rank == covered {
					h.NoLeaderTracker = NoLeaderTracker{}
				}
				s := LeaderStatus{Rank: rank, Covered: covered >= 0 && covered != rank}
				if i < 100 {
					s.Leaderless = &api.Leaderless{Host: fmt.Sprint("h", rank)}
				}
				h.own = h.Step(now, after, s, h.own)
				if due := h.Due(now, h.own); len(due) > 0 {
					if h.ScheduleNextPost(now, after, !h.mute); !h.mute {
						got, h.own = got+fmt.Sprint(due[0].Until != 0, " "), MarkDelivered(h.own, due)
					}
				}
			}
		}
		if got != "false true " || slices.ContainsFunc(hosts, func(h survivor) bool { return len(h.own) > 0 }) {
			t.Fatalf("seed %d: ends: %s; hosts %+v", seed, got, hosts)
		}
	}
}

// After a long power cut, mirrors are late by hours until their first round.
func TestAlertDelayExcludesUnobservedTime(t *testing.T) {
	begun := time.Unix(1e9, 0)
	late := troubles.Alarms{List: []troubles.Alarm{{Trouble: troubles.Trouble{Key: "mirror-late/db", Since: begun}}}}
	for watched, want := range map[bool]int{true: 1, false: 0} {
		var tracker Tracker
		tracker.Step(begun, 2*time.Minute, troubles.Alarms{Pending: map[string]bool{"mirror-late/db": watched}}, nil)
		if got := tracker.Step(begun.Add(time.Hour), 2*time.Minute, late, nil); len(got) != want {
			t.Errorf("watched: %t; alerts: %+v", watched, got)
		}
	}
}

func TestAlertsForACauseAndItsEffectAreSentAsOneMessage(t *testing.T) {
	cause := troubles.Alarm{Trouble: troubles.Trouble{Key: "lost", Level: troubles.Warning}}
	effect := troubles.Alarm{Trouble: troubles.Trouble{Key: "down", Level: troubles.Critical}, Under: cause.Key}
	both := troubles.Alarms{List: []troubles.Alarm{cause, effect}}
	for _, first := range []troubles.Alarm{cause, {Trouble: effect.Trouble}} {
		s := newSender()
		s.run(after/2, troubles.Alarms{List: []troubles.Alarm{first}})
		s.run(3*after, both)
		if len(s.got) != 1 || s.heard("lost") != "b" || s.heard("down") != "b" {
			t.Errorf("%s begins first: got %+v", first.Key, s.got)
		}
	}
	s := newSender()
	s.run(after/2, both)
	s.run(after, troubles.Alarms{List: []troubles.Alarm{cause}})
	if s.heard("lost") != "b" || s.heard("down") != "" {
		t.Errorf("with a short effect: got %+v", s.got)
	}
}

// A repaired host stays cordoned for some seconds, and so becomes the cause of an outage that was sent long before.
func TestNewCauseOfASentAlertWaitsForItsOwnDelay(t *testing.T) {
	cause := troubles.Alarm{Trouble: troubles.Trouble{Key: "cordoned", Level: troubles.Warning}}
	effect := troubles.Alarm{Trouble: troubles.Trouble{Key: "down", Level: troubles.Critical}, Under: cause.Key}
	both := troubles.Alarms{List: []troubles.Alarm{cause, effect}}

	s := newSender()
	s.run(3*after, troubles.Alarms{List: []troubles.Alarm{{Trouble: effect.Trouble}}})
	if s.run(after*3/4, both); s.heard("down") != "b" || s.heard("cordoned") != "" {
		t.Errorf("with a short cause: got %+v", s.got)
	}
	if s.run(2*after, both); s.heard("cordoned") != "b" {
		t.Errorf("with a lasting cause: got %+v", s.got)
	}
}

// An alert ends only on evidence: a request that succeeds, or the word of the host that has seen the trouble.
func TestUnknownStateDoesNotResolveAnAlert(t *testing.T) {
	const key = "host-disk/h2"
	for name, c := range map[string]struct {
		unknown   troubles.Alarms
		newSender bool
	}{
		"no requests":               {unknown: troubles.Alarms{Unproved: map[string]bool{key: true}}},
		"a silent witness":          {unknown: troubles.Alarms{Silent: map[string]bool{"h2": true}}},
		"its agent restarts":        {unknown: troubles.Alarms{Starting: map[string]bool{"h2": true}}},
		"and the leader's does too": {unknown: troubles.Alarms{Starting: map[string]bool{"h2": true}}, newSender: true},
	} {
		s, seen := newSender(), down(key)
		seen.List[0].Witnesses = []string{"h2"}
		if s.run(2*after, seen); c.newSender {
			s.Tracker = Tracker{}
		}
		if s.run(time.Hour, c.unknown); s.heard(key) != "b" {
			t.Errorf("%s: the webhook has got %q", name, s.heard(key))
		}
		if s.run(2*after, troubles.Alarms{Silent: map[string]bool{"h3": true}}); s.heard(key) != "be" {
			t.Errorf("%s: with evidence the webhook has got %q", name, s.heard(key))
		}
	}
}

func TestHostLossResolvesCrashAlertsButNotDiskAlerts(t *testing.T) {
	for kind, want := range map[troubles.Kind]string{troubles.Crashes: "be", troubles.DataDisk: "b"} {
		s, seen, h2 := newSender(), down("key"), map[string]bool{"h2": true}
		seen.List[0].Kind, seen.List[0].Witnesses = kind, []string{"h2"}
		s.run(2*after, seen)
		if s.run(time.Hour, troubles.Alarms{Silent: h2, Lost: h2}); s.heard("key") != want {
			t.Errorf("%s: the webhook has got %q, want %q", kind, s.heard("key"), want)
		}
	}
}

func TestCopyStillEjectedAfterAnOutageAlertsOnlyIfItKeepsFailing(t *testing.T) {
	effect, alone := troubles.Alarms{Pending: map[string]bool{"key": true}}, down("key")
	alone.List[0].Kind = troubles.CopyFails

	s := newSender()
	s.run(time.Hour, effect)
	if s.run(5*time.Minute, alone); s.heard("key") != "" {
		t.Errorf("before the next trial the webhook has got %q", s.heard("key"))
	}
	if s.run(2*time.Minute, alone); s.heard("key") != "b" {
		t.Errorf("after a failed trial the webhook has got %q", s.heard("key"))
	}
}
