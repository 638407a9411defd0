package spec

import (
	"encoding/json"
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// NotifyFormat returns the declared message format. If none is declared, it picks one by the URL's host name, such as
// NotifySlack for hooks.slack.com.
func NotifyFormat(n intent.Notify, u *url.URL) intent.NotifyFormat {
	if n.Format != "" {
		return n.Format
	}
	switch strings.ToLower(u.Hostname()) {
	case "hooks.slack.com", "hooks.slack-gov.com", "chat.googleapis.com":
		return intent.NotifySlack
	case "discord.com", "discordapp.com":
		return intent.NotifyDiscord
	}
	return intent.NotifyText
}

// NotifyBody returns Body with each placeholder replaced by its entry in values. In a JSON body, the values are escaped
// for use inside a string.
func NotifyBody(n intent.Notify, values map[string]string) (string, error) {
	return syntax.ExpandWith(n.Body, syntax.CheckNotifyPlaceholder, func(name string) (string, error) {
		if !n.JSONBody() {
			return values[name], nil
		}
		quoted, err := json.Marshal(values[name])
		return string(quoted[1 : len(quoted)-1]), err
	})
}
