package spec

import (
	"net/url"
	"strings"

	"github.com/ganglion-mesh/ganglion/intent"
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
