package eventlog

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// tale parses one event per line: id, cause, host, revision, subject, type and optional data.
func tale(t *testing.T, lines string) (list []events.Event) {
	t.Helper()
	at, seq := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), uint64(0)
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		var e events.Event
		var host, what, data string
		if n, _ := fmt.Sscan(line, &e.ID, &e.CauseID, &host, &e.Revision, &e.Subject, &what, &data); n < 6 {
			t.Fatalf("line %q", line)
		}
		if e.CauseID == "-" {
			e.CauseID = ""
		}
		area, _, _ := strings.Cut(e.Subject, "/")
		seq++
		e.Source, e.Type, e.Seq, e.Time = events.SourcePrefix+host, events.TypePrefix+area+"."+what, seq, at.Add(time.Duration(seq)*time.Second)
		e.Data = []byte("{" + data + "}")
		list = append(list, e)
	}
	return list
}

// ask runs an inquiry across hosts that each know only their own events.
func ask(told []events.Event, about ...string) string {
	q := NewInquiry(about...)
	for ids := []string(nil); ; {
		for _, e := range told {
			part := NewInquiry(about...)
			part.Ask(ids...)
			part.Hear(e)
			for _, e := range part.Heard() {
				q.Hear(e)
			}
		}
		if ids = q.Lacks(); len(ids) == 0 {
			break
		}
	}
	var out []string
	for _, e := range q.Why() {
		out = append(out, e.ID)
	}
	return strings.Join(out, " ")
}

func TestRootCauseSearchFindsTheEventsBehindTheCurrentState(t *testing.T) {
	told := tale(t, `
		applied  -        h1 10 intent/web  applied
		placed   applied  h1 12 app/web/0   placed
		placed1  applied  h1 12 app/web/1   placed
		placed2  applied  h1 12 app/web/2   placed
		started  placed   h2 12 app/web/0   started
		started1 placed1  h3 12 app/web/1   started
		started2 placed2  h3 12 app/web/2   started
		ready    started  h2 12 app/web/0   ready
		ready1   started1 h3 12 app/web/1   ready
		exited   -        h3 12 app/web/1   exited
		failed   -        h1 13 host/h2     failed
		vitals   -        h2 13 host/h2     vitals
		moved    failed   h1 14 app/web/0   moved      "from":"h2"
		again    moved    h3 14 app/web/0   started
		late     -        h2 12 app/web/0   exited
		fewer    -        h1 15 intent/web  applied
		dropped  fewer    h1 16 app/web/2   unplaced   "host":"h3"
		unsaid   lost     h1 17 intent/db   applied`)
	for about, want := range map[string]string{
		"app/web/0":                "failed moved again", // a late event of the previous host is ignored
		"app/web/1":                "applied placed1 exited",
		"host/h2":                  "failed",
		"app/web/ intent/web":      "failed moved again applied placed1 exited fewer", // without the removed copy
		"intent/db":                "unsaid",
		"app/we":                   "",
		"app/web/2 host/h3 app/x/": "fewer dropped",
	} {
		for _, seed := range tiertest.Seeds(t, 20) {
			rand.New(rand.NewPCG(seed, 1)).Shuffle(len(told), func(i, j int) { told[i], told[j] = told[j], told[i] })
			if got := ask(told, strings.Fields(about)...); got != want {
				t.Fatalf("why %s: %q, want %q", about, got, want)
			}
		}
	}
}

// An inquiry about an app returns the events of its copies, whichever host recorded the
// declaration and whichever is lost. For a copy on a lost host it returns the loss. It omits a
// failure that a later change has addressed.
func TestRootCauseSearchCoversAllCopiesOfAnApp(t *testing.T) {
	for name, c := range map[string]struct{ told, about, want string }{
		"moved, and the declaration lost": {`
			failed  -      h2 13 host/h1       failed
			moved   failed h2 14 app/redis/0   moved   "from":"h1","to":"h2"
			started moved  h2 14 app/redis/0   started
			ready   started h2 14 app/redis/0  ready`, "app/redis/ intent/redis rollout/redis", "failed moved started ready"},
		"well, and the declaration lost": {`
			placed  gone   h1 12 app/web/0     placed  "host":"h2"
			ready   placed h2 12 app/web/0     ready`, "app/web/ intent/web", "placed ready"},
		"on a lost host": {`
			placed  -      h1 12 app/front/2   placed  "host":"h3"
			early   -      h1 11 host/h3       failed
			failed  -      h1 13 host/h3       failed`, "app/front/2", "placed failed"},
		"the host is back": {`
			placed  -      h1 12 app/front/2   placed  "host":"h3"
			failed  -      h1 13 host/h3       failed
			back    -      h1 14 host/h3       recovered`, "app/front/2", "placed"},
		"a failure that was fixed": {`
			applied -      h1 10 intent/web    applied
			held    applied h1 12 rollout/web  held
			again   -      h1 14 intent/web    applied`, "app/web/ intent/web rollout/web", "again"},
		"a failure after the host returned": {`
			failed  -      h1 13 host/h2       failed
			waits   failed h1 13 app/db/0      unplaced
			back    -      h1 13 host/h2       recovered
			broken  -      h2 12 app/db/0      needs_human`, "app/db/ intent/db", "broken"},
		"a failure while the copy waits": {`
			failed  -      h1 13 host/h2       failed
			waits   failed h1 13 app/db/0      unplaced
			fenced  -      h2 12 app/db/0      fenced`, "app/db/ intent/db", "failed waits fenced"},
		"a rollback, then scale and exec": {`
			applied -      h1 10 intent/web    applied
			ready   -      h1 11 app/web/0     ready
			back    applied h1 12 rollout/web  rolledback
			scaled  -      h1 14 intent/web    applied "op":"change","fields":["count"]
			exec    -      h1 14 app/web/0     exec`, "app/web/ intent/web rollout/web", "applied back scaled"},
		"a failure that was not": {`
			applied -      h1 10 intent/web    applied
			held    applied h1 12 rollout/web  held`, "app/web/ intent/web rollout/web", "applied held"},
	} {
		told := tale(t, c.told)
		q := NewInquiry(strings.Fields(c.about)...)
		for range 3 {
			for _, e := range told {
				q.Hear(e)
			}
			q.Hosts()
			q.Lacks()
		}
		var got []string
		for _, e := range q.Why() {
			got = append(got, e.ID)
		}
		if s := strings.Join(got, " "); s != c.want {
			t.Errorf("%s: %q, want %q", name, s, c.want)
		}
	}
}

// An inquiry takes only the events that concern it from a recorder.
func TestRootCauseSearchReadsOnlyRelevantEvents(t *testing.T) {
	r := open(t, t.TempDir())
	var ids []string
	for _, d := range []Draft{
		New(AppSubject("web", "1"), events.AppReady{Version: "1"}),
		New(AppSubject("web", "1"), events.AppReady{Version: "2"}),
		New(AppSubject("web", "10"), events.AppReady{Version: "app/web/1"}),
		New(HostSubject("h1"), events.HostFailed{Reason: "silence"}),
	} {
		e, err := r.Append(d)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, e.ID)
	}
	q := NewInquiry(AppSubject("web", "1"))
	q.Ask(ids[3])
	if err := q.Of(r); err != nil {
		t.Fatal(err)
	}
	if got := q.Heard(); len(got) != 2 || got[0].ID != ids[1] || got[1].ID != ids[3] {
		t.Errorf("heard %+v", got)
	}
}

func TestUndrainReplacesTheDrainInAnExplanation(t *testing.T) {
	told := tale(t, `
		drained   - h1 10 host/h2 drained
		failed    - h1 11 host/h2 failed
		undrained - h1 12 host/h2 undrained`)
	if got := strings.Fields(ask(told, "host/h2")); slices.Contains(got, "drained") || !slices.Contains(got, "undrained") {
		t.Errorf("got %q", got)
	}
}
