package intent

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// webhookURL parses the URL of a webhook action. It must be https, or http to the host itself.
func (a Action) webhookURL() (*url.URL, error) { return parseWebhookURL(a.Target, false) }

var errPlainHTTP = errors.New("is not over https")

func parseWebhookURL(text string, anyHTTP bool) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Host == "" || u.Opaque != "":
		return nil, fmt.Errorf("%s is not an address such as https://example.org/hook", syntax.Quote(text))
	case u.User != nil:
		return nil, fmt.Errorf("%s has a user or a password in it, which all who read the reflex would see; leave it out", syntax.Quote(u.Redacted()))
	case u.Fragment != "":
		return nil, fmt.Errorf("%s has a fragment, which is not sent; leave it out", syntax.Quote(text))
	case u.Scheme == "https", u.Scheme == "http" && (anyHTTP || isLoopback(u.Hostname())):
		return u, nil
	}
	return nil, fmt.Errorf("%s %w; http is for the host itself alone (127.0.0.1, ::1, localhost)", syntax.Quote(text), errPlainHTTP)
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}

// Body returns the custom JSON payload of a webhook action: Action.Args, with placeholders filled in from the given map. An
// empty result means that the webhook sends its default payload, the event itself.
func (a Action) Body(values map[string]string) (map[string]string, error) {
	body := map[string]string{}
	for _, k := range sortedKeys(a.Args) {
		var err error
		if body[k], err = syntax.ExpandWith(a.Args[k], syntax.CheckBodyPlaceholder, func(name string) (string, error) { return values[name], nil }); err != nil {
			return nil, err
		}
	}
	return body, nil
}
