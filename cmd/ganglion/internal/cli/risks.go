package cli

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// riskPrompt asks about the risks of one command, and prints each of them once.
type riskPrompt struct {
	cli       *cli
	operation string
	accept    []string   // the values of --accept, for a command that reads no declarations
	shown     []api.Risk // the risks that the user was asked about
}

func (p *riskPrompt) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&p.accept, "accept", nil, "go on despite the risks of these kinds, which a refusal names: KIND,KIND")
}

// confirmer returns the function that asks about risks. It returns nil in a script and with --yes, which are not asked.
func (p *riskPrompt) confirmer(yes bool) func([]api.Risk) error {
	if yes || !p.cli.interactive {
		return nil
	}
	return func(risks []api.Risk) error {
		p.printUnasked(risks)
		p.shown = append(p.shown, risks...)
		return p.cli.confirm(false, p.operation, "Go on anyway?")
	}
}

// offerKeptData asks whether new apps start from the data of deleted ones.
func (p *riskPrompt) offerKeptData(risks []api.Risk) bool {
	p.printUnasked(risks)
	p.shown = append(p.shown, risks...)
	return p.cli.confirm(false, p.operation, "Start from that kept data?") == nil
}

// send calls request with the kinds of --accept. If the leader refuses it for other risks, a terminal is asked about them.
func (p *riskPrompt) send(yes bool, request func(accept []api.RiskKind) error) error {
	var accept []api.RiskKind
	for _, word := range p.accept {
		accept = append(accept, api.RiskKind(word))
	}
	if err := api.CheckAccept(accept); err != nil {
		return usagef("%s: --%w", p.operation, err)
	}

	err := request(accept)
	risks, confirm := client.RisksOf(err), p.confirmer(yes)
	if len(risks) == 0 || confirm == nil {
		return err
	}
	if err := confirm(risks); err != nil {
		return err
	}
	return request(append(accept, api.KindsOf(risks)...))
}

// printUnasked prints the risks that the user was not asked about.
func (p *riskPrompt) printUnasked(risks []api.Risk) {
	for _, r := range risks {
		if !slices.ContainsFunc(p.shown, func(shown api.Risk) bool { return shown.Text == r.Text }) {
			printWarnings(p.cli, textfile.Escaped(r.Text))
		}
	}
}

// printPlannedRisks prints the warnings of a plan, and the risks for which apply would refuse it.
func printPlannedRisks(c *cli, warnings []string, risks []api.Risk) {
	refused := api.RefusedRisks(risks)
	for _, line := range warnings {
		if !slices.ContainsFunc(refused, func(r api.Risk) bool { return r.Text == line }) {
			printWarnings(c, line)
		}
	}
	for _, r := range refused {
		flag := api.AcceptFlag(r)
		if api.RuleOf(r.Kind).Yes {
			flag = "--yes or " + flag
		}
		fmt.Fprintf(c.out, "%s; otherwise apply needs %s\n", textfile.Escaped(r.Text), flag)
	}
}
