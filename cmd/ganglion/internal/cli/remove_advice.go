package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// printExposedCredentials lists the secrets, keys and tokens that a removed host knows, with the commands that replace them.
func printExposedCredentials(c *cli, r api.Removal) {
	host := "host " + r.Host
	printRenewals(c.out, host+" could read these secrets; renew them if you do not trust its disk:", secretRenewalAdvice(r))

	switch {
	case r.CertificateKeys:
		printRenewals(c.out, host+" could read the keys of certificates and of their issuers; replace them if you do not trust its disk. "+
			"Clients of routes with tls = \"mesh\" then need the new root:",
			[]renewal{{command: "ganglion certificate renew --all --keys"}})
	case r.Certificates:
		printRenewals(c.out, host+" could read the keys of certificates; replace them if you do not trust its disk:",
			[]renewal{{command: "ganglion certificate renew --all"}})
	}

	printRenewals(c.errs, "tokens that were made on "+host+" are still valid; revoke them if you do not trust the host:", tokenRevocationAdvice(r))
	if len(r.Unproved) > 0 {
		printRenewals(c.errs, host+" still knows the gossip key; change it if you do not trust the host:",
			[]renewal{{command: "ganglion keys rotate"}})
	}
}

// renewal is a command that replaces or revokes a credential.
type renewal struct {
	first   string // what the user must do before the command; empty if nothing
	command string
	comment string
}

// printRenewals prints a heading and the commands, or nothing for an empty list. The commands that need a step before them come
// last, each after that step on its line, so that nobody pastes them together with the others.
func printRenewals(w io.Writer, heading string, list []renewal) {
	if len(list) == 0 {
		return
	}

	fmt.Fprintln(w, heading)
	var prepared []string
	for _, r := range list {
		switch {
		case r.first != "":
			prepared = append(prepared, "  first "+r.first+": "+r.command+"\n")
		case r.comment != "":
			fmt.Fprintln(w, "  "+r.command+"   # "+r.comment)
		default:
			fmt.Fprintln(w, "  "+r.command)
		}
	}
	fmt.Fprint(w, strings.Join(prepared, ""))
}

// secretRenewalAdvice returns the command that renews each secret that a removed host could read. If a backup repository, a
// storage service or an app's data also holds the value, the advice is to change it there first.
func secretRenewalAdvice(r api.Removal) (list []renewal) {
	for _, secret := range r.Secrets {
		renew := renewal{command: "ganglion secret set " + secret.Name}
		switch {
		case len(r.Passwords[secret.Name]) > 0:
			renew.first = "add a new password to backup target " + strings.Join(r.Passwords[secret.Name], ", ") + " with restic key add, and then store it"
		case len(r.Credentials[secret.Name]) > 0:
			renew.first = "get a new value from the storage of backup target " + strings.Join(r.Credentials[secret.Name], ", ") + ", and then store it"
		case len(r.WithData[secret.Name]) > 0:
			renew.first = "set a new value inside " + strings.Join(r.WithData[secret.Name], ", ") +
				", whose data may hold the old one, as a database holds its passwords; then store it, which restarts the apps that use it"
		case secret.Generated:
			renew.command = "ganglion secret generate " + secret.Name + " --replace"
		}
		list = append(list, renew)
	}
	return list
}

// tokenRevocationAdvice returns the command that revokes each token that was made on the host.
func tokenRevocationAdvice(r api.Removal) (list []renewal) {
	for _, token := range r.Tokens {
		revoke := renewal{command: "ganglion token revoke " + token.ID, comment: "admits hosts"}
		switch {
		case token.ID == r.OwnToken:
			revoke.first = "log in with another token, because this ends your own login"
		case token.Role == trust.RoleWorker:
			revoke.comment = "admits workers"
		case token.Name != "":
			revoke.comment = "operator " + token.Name
		}
		list = append(list, revoke)
	}
	return list
}
