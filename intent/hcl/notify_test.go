package hcl

import (
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec"
)

// No message repeats a credential. Only the excerpt of the user's own file below it does.
func TestInvalidNotifyBlockIsRefusedWithoutLeakingCredentials(t *testing.T) {
	const good = "url = \"https://example.org/x\"\n"
	for body, want := range map[string]string{
		"":                                     "an address is required",
		`url = "ntfy.example.org/x"`:           "is not an address",
		`url = "http://example.org/x"`:         "is not over https",
		`url = "https://hunter2@example.org/"`: "url_secret",
		`url_secret = "https://h/hunter2"`:     "not its value",
		good + `url_secret = "x"`:              "keep one",
		good + `format = "irc"`:                "want text, slack",
		good + `after = "2h"`:                  "want 1s to 1h",
		good + "}\nnotify \"ops\" {\n" + good:  `"ops"`,
	} {
		_, err := Parse("x.hcl", []byte("notify \"ops\" {\n"+body+"\n}\n"))
		if err == nil {
			t.Errorf("%s: accepted", body)
		} else if first, _, _ := strings.Cut(err.Error(), "\n"); !strings.Contains(first, want) || strings.Contains(first, "hunter2") {
			t.Errorf("%s: %v", body, err)
		}
	}
}

func TestWebhookURLSelectsTheFormat(t *testing.T) {
	n := intent.Notify{URLSecret: "hook"}
	for value, want := range map[string]intent.NotifyFormat{
		"https://hooks.slack.com/services/T0/B0/hunter2\n": intent.NotifySlack,
		"https://discord.com/api/webhooks/1/hunter2":       intent.NotifyDiscord,
		"https://me:hunter2@ntfy.example.org/ops":          intent.NotifyText,
		"http://example.org/hunter2":                       "",
		"%hunter2":                                         "",
	} {
		u, err := n.Webhook(value)
		if (err != nil) != (want == "") || err != nil && strings.Contains(err.Error(), "hunter2") || err == nil && spec.NotifyFormat(n, u) != want {
			t.Errorf("%q: %v, %v", value, u, err)
		}
	}
}
