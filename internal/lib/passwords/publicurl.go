package passwords

import "net/url"

// PublicURL returns the URL of a NATS server without its secret: the password, or a token in the place of the user
// name.
func PublicURL(s string) string {
	u, err := url.Parse(s)
	if err != nil {
		return "(not a URL)"
	}
	if _, has := u.User.Password(); has {
		u.User = url.User(u.User.Username())
	} else {
		u.User = nil
	}
	return u.String()
}
