package reflexes

import (
	"testing"
	"time"
)

func TestStopAfterAnExitActsDuringADeployAndNeverGivesUp(t *testing.T) {
	bot := CopyTarget("bot/0")
	h := newRepairHost(t, compile(t, `reflex "config" {
  scope = "copy:bot"
  when  = "exit.code == 78"
  act   = [stop()]
}`), Reading{Var: ExitCount, Target: bot, Value: Int(0)})
	h.run(time.Second)

	for exits := 1; exits <= 4; exits++ {
		h.e.Mute(h.now, "", bot, h.now+2*time.Minute, true)
		h.facts = Exit{Copy: "bot/0", Code: 78, Count: int64(exits)}.AppendReadings(nil)
		h.run(100 * time.Millisecond)
		if len(h.acts) != exits {
			t.Fatalf("%d stops after %d exits", len(h.acts), exits)
		}
		h.run(30 * time.Second)
	}
}
