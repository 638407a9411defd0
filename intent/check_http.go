package intent

import (
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// The limits of an http check.
const (
	maxHeaders  = 32
	maxStatuses = 32
)

// headerForm matches the name of a header: a token of RFC 9110.
var headerForm = lazyregexp.New("^[A-Za-z0-9!#$%&'*+.^_`|~-]{1,128}$")

// normalizeRequest clears the scheme, headers and status codes of an HTTP check if they are at their defaults. Otherwise a
// default that is written out would change the app's version, and require a higher mesh level.
func (c Check) normalizeRequest() Check {
	clearDefault(&c.Scheme, SchemeHTTP)
	if len(c.Headers) == 0 {
		c.Headers = nil
	}
	if len(c.Status) == 0 {
		c.Status = nil
	}
	return c
}

// checkRequest validates the scheme, the headers and the status codes.
func (c Check) checkRequest(f field, ports map[string]Port) {
	if c.Type != CheckHTTP {
		refuseIfSet := func(isSet bool, name string) {
			if isSet {
				f.at(name).fail("only http checks have %s, not %s", name, c.Type)
			}
		}
		refuseIfSet(c.Scheme != "", "scheme")
		refuseIfSet(len(c.Headers) > 0, "headers")
		refuseIfSet(len(c.Status) > 0, "status")
		return
	}

	if c.Scheme != "" {
		f.at("scheme").checkOneOf(c.Scheme, SchemeHTTP, SchemeHTTPS)
	}
	checkHeaders(f.at("headers"), c.Headers, ports)

	if len(c.Status) > maxStatuses {
		f.at("status").fail("%d status codes; at most %d are allowed", len(c.Status), maxStatuses)
		return
	}
	for i, code := range c.Status {
		f.at("status").item(i).checkRange(code, 200, 599)
	}
}

func checkHeaders(f field, headers map[string]string, ports map[string]Port) {
	if len(headers) > maxHeaders {
		f.fail("%d headers; at most %d are allowed", len(headers), maxHeaders)
		return
	}

	seen := map[string]bool{}
	for _, name := range sortedKeys(headers) {
		at, value, lower := f.key(name), headers[name], strings.ToLower(name)
		switch {
		case !headerForm().MatchString(name):
			at.fail("%s is not the name of a header; write headers = { Host = \"example.org\" }", syntax.Quote(name))
		case seen[lower]:
			at.fail("%s is set twice; names of headers ignore case", syntax.Quote(name))
		case strings.ContainsFunc(value, unicode.IsControl):
			at.fail("the value has a line break or another control character; remove it")
		case lower == "host" && (value == "" || strings.ContainsAny(value, " /")):
			at.fail("%s is not a host; write NAME or NAME:PORT", syntax.Quote(value))
		default:
			at.checkTemplate(value, ports)
		}
		seen[lower] = true
	}
}
