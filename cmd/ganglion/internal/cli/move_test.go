package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

func redis(host string, ready bool, data topology.CopyData) topology.AppStatus {
	state := topology.CopyStarting
	if ready {
		state = topology.CopyRunning
	}
	data.Copy = "redis/0"
	return topology.AppStatus{
		App: "redis", Data: []topology.CopyData{data},
		Copies: []topology.CopyStatus{{ID: "redis/0", Host: host, Ready: ready, State: state}},
	}
}

func TestMoveCommandTracksTheDataTransfer(t *testing.T) {
	copied := redis("box2", true, topology.CopyData{Host: "box2", Moving: &topology.Moving{To: "box3", Bytes: 5e7, Total: 1e8}})
	stopped := redis("box2", false, topology.CopyData{Host: "box2", Moving: &topology.Moving{To: "box3", Bytes: 1e8, Total: 1e8, Stopped: true}})
	starts, runs := redis("box3", false, topology.CopyData{Host: "box3"}), redis("box3", true, topology.CopyData{Host: "box3"})
	stayed := redis("box2", true, topology.CopyData{Host: "box2", Stayed: "to box3: no space left on device"})
	plain := func(id, host string) topology.AppStatus {
		return topology.AppStatus{App: "redis", Copies: []topology.CopyStatus{{ID: id, Host: host, Ready: true}}}
	}
	for _, c := range []struct {
		args   string
		status []any
		code   int
		text   string
	}{
		{"move redis box3", []any{copied, stopped, starts, runs}, 0, "redis/0: runs on box3 and is ready\n"},
		{"move redis/0 box3", []any{copied, stayed}, 1, "move redis/0 to box3: it stays on box2: to box3: no space left on device\n"},
		{"move redis box3 --timeout 200ms", []any{stopped}, 1,
			"move redis/0 to box3: not done after 200ms: redis/0: 100 MB of 100 MB copied to box3; it has stopped on box2, and what it wrote last is copied\n"},
		{"move redis box3 --detach", nil, 0, "redis/0: moves to box3\n"},
		{"move redis box3", []any{plain("redis/0", "box2"), plain("redis/1", "box3")}, 0, "redis/0: runs on box3 as redis/1 and is ready\n"},
		{"move redis box3 --empty", nil, 2, "move redis: this cannot be undone and there is no terminal to ask on; say --yes\n"},
		{"move redis Box_3", nil, 2, ""},
		{"move redis", nil, 2, ""},
	} {
		f := newFakeAgent(t)
		f.answer("POST /v1/apps/redis/move", api.MoveResponse{Copy: "redis/0", From: "box2", To: "box3"})
		if c.status != nil {
			f.answers("GET /v1/status", c.status...)
		}
		got := f.run(strings.Fields(c.args)...)
		if got.code != c.code || c.text != "" && got.out+got.errs != c.text {
			t.Errorf("%s: %+v, want exit %d, %q", c.args, got, c.code, c.text)
		}
	}
}

func TestDrainMovesData(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("POST /v1/plan", topology.Preview{Rest: topology.Rest{
		Unplaced: []topology.Unplaced{{Copy: topology.CopyKey{App: "redis"}}},
		Stops:    []topology.Down{{Copy: topology.CopyKey{App: "redis"}, Host: "box2", Reason: "its data is there"}},
	}})
	f.answer("GET /v1/status", []topology.AppStatus{redis("box2", true, topology.CopyData{Host: "box2", Bytes: 12e7, Moving: nil})})
	f.answer("POST /v1/hosts/box2/drain", nil)
	f.answer("GET /v1/hosts", []api.Host{{Name: "box2", Drain: topology.DrainDrained}})
	got := f.run("drain", "box2", "--move-data", "--yes")
	want(t, "drain", got.errs+got.out, "redis/0: its data is on box2 (120 MB)\nbox2: drained\n")
	if _, body := f.request("/v1/hosts/box2/drain"); string(body) != `{"move_data":true}` {
		t.Errorf("asked for %s", body)
	}
}

func TestPlanSaysWhatDataWouldBeLost(t *testing.T) {
	f, taken := newFakeAgent(t), time.Now()
	key := topology.CopyKey{App: "redis"}
	f.answer("POST /v1/plan", topology.Preview{
		Rest:       topology.Rest{Down: []topology.Down{{Copy: key, Host: "box2"}}},
		Recoveries: map[string]topology.Recovery{"redis/0": {Remedies: []topology.Remedy{{Action: topology.RemedyMirror, Copy: key, Host: "box3"}}}},
		Frozen:     &topology.Frozen{Mesh: true},
	})
	f.answer("GET /v1/status", []topology.AppStatus{redis("box2", true, topology.CopyData{Host: "box2", Mirror: &topology.MirrorStatus{
		Taken: taken, Host: "box3", MayLoseMS: 39_500, Holders: []topology.HolderStatus{{Host: "box3", Taken: taken}},
	}})})
	for args, text := range map[string]string{
		"--lose box2": "\nredis/0 would lose up to 40 s of writes. It would wait for box2. " +
			"To start it from its mirror: ganglion move redis/0 box3 --from-mirror\nWithout box2, ",
		"--lose box2 -o wide":      "would stop. The mesh is frozen: no copy moves or is updated until ganglion thaw.\n",
		"--drain box1":             "\nThe mesh is frozen: ",
		"--lose box2 -o json":      `"may_lose_ms": 39500`,
		"--lose box3 --drain box1": "\nHost box3 holds the only mirror of redis/0.\n",
	} {
		if got := f.run(strings.Fields("plan " + args)...); !strings.Contains(got.out, text) {
			t.Errorf("plan %s: %+v", args, got)
		}
	}
}

// An agent of an earlier release refuses a newer intent only as an unknown field.
func TestUnknownFieldErrorIsExplainedAsAnOutdatedAgent(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("POST /v1/plan", api.Errorf(api.CodeInvalid, `read request: json: unknown field "volumes"`))
	got := f.run("plan", "--lose", "box2")
	want(t, "plan", got.errs,
		"the agent that decides is of an earlier release, which does not know \"volumes\": upgrade the agents of all voters first (ganglion peers lists them)\n")
}

func TestApplyNamesTheHostThatHasTheData(t *testing.T) {
	cp := topology.CopyStatus{
		ID: "redis/0", WaitsFor: "box2", NoPlace: "host box2 is off; its data is there",
		DataWait: "waits for box2, which has its data (120 MB, written 3 minutes ago)",
	}
	want(t, "line", statustext.WhyCopyIsUnplaced(cp, nil), "redis/0 waits for box2, which has its data (120 MB, written 3 minutes ago)")
}

func TestStatusShowsWhereDataIs(t *testing.T) {
	now := time.Now()
	f := newFakeAgent(t)
	st := redis("box2", true, topology.CopyData{
		Host: "box2", Bytes: 12e7, Written: now.Add(-3*time.Minute - time.Second), OlderHost: "box1", Emptied: now.Add(-time.Hour),
	})
	f.answer("GET /v1/status", st)
	if got := f.run("status", "redis"); !strings.Contains(got.out, "redis/0: its data is on box2 (120 MB, written 3 minutes ago); it began empty at ") ||
		!strings.Contains(got.out, "its older data is on box1") {
		t.Errorf("%+v", got)
	}
	f = newFakeAgent(t)
	f.answer("GET /v1/status", []topology.AppStatus{{App: "shop", Undeclared: []topology.AppData{{App: "shop", Host: "box2", Bytes: 12e7}}}})
	if got := f.run("status"); !strings.Contains(got.errs, `shop has written 120 MB on box2 and has no volume: if that host is lost, the app starts without`) {
		t.Errorf("%+v", got)
	}
}

func TestMoveWarnsOfDataLeftBehind(t *testing.T) {
	f := newFakeAgent(t)
	f.answer("POST /v1/apps/shop/move", api.MoveResponse{Copy: "shop/0", Left: []topology.AppData{{App: "shop", Host: "box2", Bytes: 5e6}}})
	if got := f.run("move", "shop", "box3", "--detach"); got.code != 0 || !strings.Contains(got.errs, "shop has written 5 MB on box2 and has no volume") {
		t.Errorf("%+v", got)
	}
}
