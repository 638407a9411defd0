package intent

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Notify makes the mesh call a webhook when a critical trouble begins or ends.
type Notify struct {
	Name string `json:"name" hcl:",label"`
	// URL is the address of the webhook.
	URL       string `json:"url,omitempty"`
	URLSecret string `json:"url_secret,omitempty"` // the name of a secret that holds the webhook's address, as an alternative to URL
	// Format is the format of the messages. The default depends on the host name in the webhook's address.
	Format NotifyFormat `json:"format,omitempty"`
	After  Duration     `json:"after,omitempty" hcl:",nonzero"` // how long a trouble must last before a message about it is sent; default 2m
	Level  string       `json:"level,omitempty"`                // the lowest severity that is sent: NotifyCritical (the default) or NotifyWarning

	// Heartbeat makes the webhook a dead man's switch: the mesh calls it at this interval while there is no trouble to
	// report, and sends no messages about troubles.
	Heartbeat Duration `json:"heartbeat,omitempty" hcl:",nonzero"`
	// Body is a template for the request body, as an alternative to Format. It is JSON or plain text with placeholders.
	Body      string `json:"body,omitempty"`
	AllowHTTP bool   `json:"allow_http,omitempty"` // allows a plain HTTP address even if it is on another host

	// HeadersSecret is the name of a secret with headers to send, one "Name: value" in each line.
	HeadersSecret string `json:"headers_secret,omitempty"`
	// OnlySet limits the messages to troubles of the apps that are applied together with this declaration. Underlying
	// troubles that cause them are reported too.
	OnlySet bool `json:"only_set,omitempty"`
}

// NotifyFormat is the form in which a webhook takes a message.
type NotifyFormat string

// The formats of a Notify.
const (
	NotifyText    NotifyFormat = "text"    // plain text, with the headers of ntfy
	NotifySlack   NotifyFormat = "slack"   // {"text": …}
	NotifyDiscord NotifyFormat = "discord" // {"content": …}
	NotifyJSON    NotifyFormat = "json"    // a JSON object with the message text and the details of each trouble
)

const (
	defaultNotifyAfter = Duration(2 * time.Minute)
	minNotifyAfter     = Duration(time.Second)
	maxNotifyAfter     = Duration(time.Hour)
	minHeartbeat       = Duration(time.Second)
	maxHeartbeat       = Duration(24 * time.Hour)
)

// Webhook returns the URL to post to. If the URL is stored in a secret (URLSecret), pass the value of that secret. Such a
// URL may contain credentials, so errors never quote it.
func (n Notify) Webhook(secret string) (*url.URL, error) {
	if n.URLSecret == "" {
		return n.parseURL(n.URL)
	}

	u, err := url.Parse(strings.TrimSpace(secret))
	if err == nil {
		bare := *u
		bare.User = nil
		_, err = n.parseURL(bare.String())
	}

	if errors.Is(err, errPlainHTTP) {
		return nil, fmt.Errorf("the address in secret %s %w; %s", n.URLSecret, errPlainHTTP, allowHTTPHint)
	}
	if err != nil {
		return nil, errors.New("secret " + n.URLSecret + " holds no address such as https://example.org/hook")
	}
	return u, nil
}

const allowHTTPHint = "on a network that you trust, set allow_http = true"

func (n Notify) parseURL(text string) (*url.URL, error) {
	u, err := parseWebhookURL(text, n.AllowHTTP)
	if errors.Is(err, errPlainHTTP) && strings.HasPrefix(strings.ToLower(text), "http:") {
		err = fmt.Errorf("%w; %s", err, allowHTTPHint)
	}
	return u, err
}

func (n Notify) withDefaults() Notify {
	setDefault(&n.After, defaultNotifyAfter)
	clearDefault(&n.Level, NotifyCritical) // the default stays empty, because a mesh at an earlier level stores no Level
	return n
}

func (n Notify) withoutDefaults() Notify {
	n = n.withDefaults()
	clearDefault(&n.After, defaultNotifyAfter)
	return n
}

// Validate returns the problems of one notify declaration. Their field paths are relative to the declaration.
func (n Notify) Validate() error { return asError(n.problems()) }

func (n Notify) problems() []Problem {
	var collector problemCollector
	f := collector.rootFieldPath()
	f.at("name").failIf(syntax.CheckName(n.Name))

	switch u, _ := url.Parse(n.URL); {
	case n.URL == "" && n.URLSecret == "":
		f.at("url").fail("an address is required, as in url = \"https://ntfy.sh/TOPIC\", or the name of a secret in url_secret")
	case n.URL != "" && n.URLSecret != "":
		f.at("url_secret").fail("url is set too; keep one")
	case n.URLSecret != "":
		f.at("url_secret").checkSecretName(n.URLSecret)
	case len(n.URL) > syntax.MaxText:
		f.at("url").fail("want at most %d bytes", syntax.MaxText)
	case u != nil && u.User != nil:
		f.at("url").fail("every operator could read its password; store the address with ganglion secret set NAME, and write url_secret = \"NAME\"")
	default:
		_, err := n.Webhook("")
		f.at("url").failIf(err)
	}

	if !slices.Contains([]NotifyFormat{"", NotifyText, NotifySlack, NotifyDiscord, NotifyJSON}, n.Format) {
		f.at("format").fail("%s is not a format; want text, slack, discord or json", syntax.Quote(string(n.Format)))
	}
	if n.After != 0 && (n.After < minNotifyAfter || n.After > maxNotifyAfter) {
		f.at("after").fail("want %v to %v", minNotifyAfter, maxNotifyAfter)
	}
	if n.Level != "" {
		f.at("level").checkOneOf(n.Level, NotifyCritical, NotifyWarning)
	}
	if n.Heartbeat != 0 && (n.Heartbeat < minHeartbeat || n.Heartbeat > maxHeartbeat) {
		f.at("heartbeat").fail("want %v to %v", minHeartbeat, maxHeartbeat)
	}
	if n.Format != "" && (n.Body != "" || n.Heartbeat != 0) {
		f.at("format").fail("it has no effect with body or heartbeat; leave it out")
	}

	if n.HeadersSecret != "" {
		f.at("headers_secret").checkSecretName(n.HeadersSecret)
	}
	n.checkBody(f.at("body"))
	return collector.problems
}
