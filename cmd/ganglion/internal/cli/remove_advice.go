package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// printExposedCredentials lists the secrets, keys and tokens that a removed host knows, with the commands that replace them.
func printExposedCredentials(c *cli, r api.Removal) {
	host := "host " + r.Host
	printRemedies(c.out, host+" could read these secrets; renew them if you do not trust its disk:", secretRenewalAdvice(r))

	switch {
	case r.CertificateKeys:
		printRemedies(c.out, host+" could read the keys of certificates and of their issuers; replace them if you do not trust its disk. "+
			"Clients of routes with tls = \"mesh\" then need the new root:",
			[]state.Remedy{{Command: "ganglion certificate renew --all --keys"}})
	case r.Certificates:
		printRemedies(c.out, host+" could read the keys of certificates; replace them if you do not trust its disk:",
			[]state.Remedy{{Command: "ganglion certificate renew --all"}})
	}

	printRemedies(c.errs, "tokens that were made on "+host+" are still valid; revoke them if you do not trust the host:", tokenRevocationAdvice(r))
	if len(r.Unproved) > 0 {
		printRemedies(c.errs, host+" still knows the gossip key; change it if you do not trust the host:",
			[]state.Remedy{{Command: "ganglion keys rotate"}})
	}
}

// printRemedies prints a heading and the suggested commands, the least harmful first. It prints nothing for an empty list. A
// command's precondition comes first on its line, so that nobody pastes that command together with the others.
func printRemedies(w io.Writer, heading string, list []state.Remedy) {
	if len(list) == 0 {
		return
	}

	fmt.Fprintln(w, heading)
	state.SortRemedies(list)
	for _, r := range list {
		switch {
		case r.If != "":
			fmt.Fprintln(w, "  "+r.FullAdviceText())
		case r.Does != "":
			fmt.Fprintln(w, "  "+r.Command+"   # "+r.DescribeEffect())
		default:
			fmt.Fprintln(w, "  "+r.Command)
		}
	}
}

// secretRenewalAdvice returns the command that renews each secret that a removed host could read. If a backup repository, a
// storage service or an app's data also holds the value, the advice is to change it there first.
func secretRenewalAdvice(r api.Removal) (list []state.Remedy) {
	for _, secret := range r.Secrets {
		renew := state.Remedy{Does: "store the same value", Command: "ganglion secret set " + secret.Name}
		switch {
		case len(r.Passwords[secret.Name]) > 0:
			renew.If = "you have run restic key add in backup target " + strings.Join(r.Passwords[secret.Name], ", ")
		case len(r.Credentials[secret.Name]) > 0:
			renew.If = "you have a new value from the storage of backup target " + strings.Join(r.Credentials[secret.Name], ", ")
		case len(r.WithData[secret.Name]) > 0:
			renew.If = "you have changed " + secret.Name + " in the data of " + strings.Join(r.WithData[secret.Name], ", ")
			renew.Harm = topology.HarmOutage // a new value restarts the apps that use the secret
		case secret.Generated:
			renew = state.Remedy{Command: "ganglion secret generate " + secret.Name}
		default:
			renew.Does = ""
		}
		list = append(list, renew)
	}
	return list
}

// tokenRevocationAdvice returns the command that revokes each token that was made on the host.
func tokenRevocationAdvice(r api.Removal) (list []state.Remedy) {
	for _, token := range r.Tokens {
		revoke := state.Remedy{Does: "admits hosts", Command: "ganglion token revoke " + token.ID}
		switch {
		case token.ID == r.OwnToken:
			revoke.If, revoke.Does = "you have logged in with another token", "end your own login"
		case token.Role == trust.RoleWorker:
			revoke.Does = "admits workers"
		case token.Name != "":
			revoke.Does = "operator " + token.Name
		}
		list = append(list, revoke)
	}
	return list
}
