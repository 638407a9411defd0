package state_test

import (
	"testing"
	"time"

	. "github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	. "github.com/ganglion-mesh/ganglion/internal/testkit/statetest"
)

func TestProjectSecretIsKeptAWeekAfterItsLastApp(t *testing.T) {
	w := newWorld(t)
	on := func(day int, c Command) {
		t.Helper()
		c.At = (time.Duration(day) * 24 * time.Hour).Milliseconds()
		w.Must(c)
	}
	put := func(secrets map[string]SecretValue, apps ...intent.App) Command {
		c := PutIntents{Intents: intent.Intents{Apps: apps}, Set: "shop", Prune: true, Secrets: secrets}
		c.Intents = c.WithSecretVersionsPinned(w.State)
		return Command{PutIntents: &c}
	}
	db, value := NewApp("db", 1, uses("pw", ""), uses("own", "")), SecretValue{Version: 1, ID: "id", Key: "key"}
	on(1, w.nextValue("own"))
	on(1, put(map[string]SecretValue{"pw": value, "own": {Version: 1}}, db))
	on(20, put(nil))
	on(26, put(nil, db))
	on(30, Command{DeleteApp: &DeleteApp{Name: "db"}})
	on(36, put(nil, NewApp("web", 1)))
	w.keeps("pw", 1)
	on(37, put(nil))
	w.keeps("pw")
	w.keeps("own", 1)
}
