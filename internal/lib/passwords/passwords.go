// Package passwords guesses which variables of a foreign file hold passwords, and removes passwords from URLs.
package passwords

import "github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"

var (
	secretVariable = lazyregexp.New(`(?i)PASS|SECRET|TOKEN|CREDENTIAL|PRIVATE|SALT|WEBHOOK|_PWD|(KEYS?|AUTH|PW|DSN)(_|$)`)
	secretValue    = lazyregexp.New(`(?i)://[^/@\s]*:[^@\s]+@|(password|pwd|token|secret|key)=|PRIVATE KEY`)
	// Variables such as DISABLE_PASSWORD_LOGIN=true and NEXTAUTH_URL hold no password.
	switchValue = lazyregexp.New(`(?i)^(|true|false|yes|no|on|off|[01])$`)
	settingName = lazyregexp.New(`(?i)_(FILE|PATH|DIR|HOST|PORT|TYPE|EXPIRY|TIMEOUT|LENGTH|DOMAIN)$|AUTH_UR[IL]$`)
)

// InVariable guesses whether the value of a variable is a password, or has one.
func InVariable(name, value string) bool {
	return SuggestedBy(name) && !settingName().MatchString(name) && !switchValue().MatchString(value) || InText(value)
}

// InText guesses whether a text has a password, as a URL with a login has.
func InText(text string) bool { return secretValue().MatchString(text) }

// SuggestedBy reports whether the name of a variable has a word such as PASS or TOKEN.
func SuggestedBy(name string) bool { return secretVariable().MatchString(name) }
