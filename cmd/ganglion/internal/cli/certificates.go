package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

const caLong = `Print the root certificate of the mesh's CA, as PEM. A client that imports it
accepts the routes with tls = "mesh". It vouches for no name outside of ingress.zones.

  ganglion ca > mesh.crt
  curl --cacert mesh.crt https://web.main.internal`

func caCommand(c *cli) *cobra.Command {
	cmd := &cobra.Command{Use: "ca", Short: "Print the root certificate of the mesh's CA", Long: caLong, Args: checkArgs(cobra.NoArgs)}
	f := formatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ca, err := c.mesh().CA(cmd.Context())
		if err != nil {
			return err
		}
		if f.isJSON() {
			return c.printJSON(ca)
		}
		fmt.Fprint(c.out, ca.Root)
		return nil
	}
	return cmd
}

const renewLong = `Make the leader get new certificates now, with new keys. The mesh renews by itself; use
this after you have fixed the cause of a failure, or if a key may be known to others.
The present certificates serve until the new ones have come, and are not revoked.`

func certificateCommand(c *cli) *cobra.Command {
	var all bool
	var req api.RenewRequest
	renew := &cobra.Command{Use: "renew [NAME...]", Short: "Get new certificates for routes now", Long: renewLong}
	renew.Flags().BoolVar(&all, "all", false, "renew the certificates of all routes")
	renew.Flags().BoolVar(&req.Keys, "keys", false, "with --all: also replace the ACME account and the mesh's CA, whose root clients must import again")
	renew.RunE = func(cmd *cobra.Command, names []string) error {
		if all == (len(names) > 0) || req.Keys && !all {
			return usagef("certificate renew: give the names of routes, or --all; --keys needs --all")
		}
		req.Names = names
		if err := c.mesh().RenewCertificates(cmd.Context(), req); err != nil {
			return err
		}
		fmt.Fprintln(c.out, "the leader gets new certificates now; ganglion routes shows the outcome")
		return nil
	}
	cmd := &cobra.Command{Use: "certificate", Short: "Renew the certificates of routes", Args: cobra.ArbitraryArgs}
	cmd.RunE = func(*cobra.Command, []string) error {
		return usagef("certificate: say what to do: ganglion certificate renew NAME; ganglion routes lists the certificates")
	}
	cmd.AddCommand(renew)
	return cmd
}
