package intent

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// Notify has the mesh send each critical trouble, and its end, to a webhook.
type Notify struct {
	Name string `json:"name"`
	// URL is the address of the webhook. URLSecret names a secret that holds it instead.
	URL       string `json:"url,omitempty"`
	URLSecret string `json:"url_secret,omitempty"`
	// Format is the form of a message. Without one, the address decides: see FormatFor.
	Format NotifyFormat `json:"format,omitempty"`
	After  Duration     `json:"after,omitempty"` // how long a trouble lasts before it is sent; default 2m
}

// NotifyFormat is the form in which a webhook takes a message.
type NotifyFormat string

// The formats of a Notify.
const (
	NotifyText    NotifyFormat = "text"    // plain text, with the headers of ntfy
	NotifySlack   NotifyFormat = "slack"   // {"text": …}
	NotifyDiscord NotifyFormat = "discord" // {"content": …}
	NotifyJSON    NotifyFormat = "json"    // the text, and the fields of each trouble
)

const (
	defaultNotifyAfter = Duration(2 * time.Minute)
	minNotifyAfter     = Duration(time.Second)
	maxNotifyAfter     = Duration(time.Hour)
)

// Webhook returns the address to post to. secret is the value of URLSecret, if that is set. Such an
// address may have a user and a password, and an error quotes no part of it.
func (n Notify) Webhook(secret string) (*url.URL, error) {
	if n.URLSecret == "" {
		return Action{Target: n.URL}.Webhook()
	}
	u, err := url.Parse(strings.TrimSpace(secret))
	if err == nil {
		bare := *u
		bare.User = nil
		_, err = Action{Target: bare.String()}.Webhook()
	}
	if err != nil {
		return nil, errors.New("secret " + n.URLSecret + " holds no address such as https://example.org/hook")
	}
	return u, nil
}

// FormatFor returns the declared format, or else the one that the service at u takes.
func (n Notify) FormatFor(u *url.URL) NotifyFormat {
	if n.Format != "" {
		return n.Format
	}
	switch strings.ToLower(u.Hostname()) {
	case "hooks.slack.com", "hooks.slack-gov.com", "chat.googleapis.com":
		return NotifySlack
	case "discord.com", "discordapp.com":
		return NotifyDiscord
	}
	return NotifyText
}

func normalNotifies(list []Notify) []Notify {
	list = slices.Clone(list)
	for i := range list {
		orElse(&list[i].After, defaultNotifyAfter)
	}
	return list
}

func plainNotifies(list []Notify) []Notify {
	list = slices.Clone(list)
	for i := range list {
		unless(&list[i].After, defaultNotifyAfter)
	}
	return list
}

// Validate returns the problems of one declaration; the paths are relative to it.
func (n Notify) Validate() error { return asError(n.problems()) }

func (n Notify) problems() []Problem {
	var sc scope
	f := sc.root()
	f.at("name").failIf(CheckName(n.Name))
	switch u, _ := url.Parse(n.URL); {
	case n.URL == "" && n.URLSecret == "":
		f.at("url").fail("an address is required, as in url = \"https://ntfy.sh/TOPIC\", or the name of a secret in url_secret")
	case n.URL != "" && n.URLSecret != "":
		f.at("url_secret").fail("url is set too; keep one")
	case n.URLSecret != "":
		f.at("url_secret").secretName(n.URLSecret)
	case len(n.URL) > MaxText:
		f.at("url").fail("want at most %d bytes", MaxText)
	case u != nil && u.User != nil:
		f.at("url").fail("every operator could read its password; store the address with ganglion secret set NAME, and write url_secret = \"NAME\"")
	default:
		_, err := n.Webhook("")
		f.at("url").failIf(err)
	}
	if !slices.Contains([]NotifyFormat{"", NotifyText, NotifySlack, NotifyDiscord, NotifyJSON}, n.Format) {
		f.at("format").fail("%s is not a format; want text, slack, discord or json", quote(string(n.Format)))
	}
	if n.After != 0 && (n.After < minNotifyAfter || n.After > maxNotifyAfter) {
		f.at("after").fail("want %v to %v", minNotifyAfter, maxNotifyAfter)
	}
	return sc.problems
}

// notifyProblems validates each declaration and finds duplicate names.
func notifyProblems(list []Notify) (out []Problem) {
	seen := map[string]bool{}
	for i, n := range list {
		at := ChangeNotify + "." + n.Name
		if CheckName(n.Name) != nil {
			at = index("notifies", i)
		}
		out = append(out, prefixed(at, n.problems())...)
		if seen[n.Name] && n.Name != "" {
			out = append(out, Problem{index("notifies", i) + ".name", fmt.Sprintf("%s is declared twice", quote(n.Name))})
		}
		seen[n.Name] = true
	}
	return out
}
