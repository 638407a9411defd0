package cli

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/intent"
)

// longDuration is the value of a duration flag that also takes days, as in 1d or 2d12h.
type longDuration time.Duration

// durationFlag gives a command a longDuration flag.
func durationFlag(cmd *cobra.Command, into *time.Duration, name string, defaultValue time.Duration, help string) {
	*into = defaultValue
	cmd.Flags().Var((*longDuration)(into), name, help)
}

// Set implements pflag.Value.
func (d *longDuration) Set(s string) error {
	if err := (*intent.Duration)(d).UnmarshalText([]byte(s)); err != nil || *d < 0 {
		return errors.New("want a duration such as 10m, 2h or 1d")
	}
	return nil
}

func (d *longDuration) String() string {
	if *d == 0 {
		return "0" // pflag omits a default of "0" from the help
	}
	return time.Duration(*d).String()
}

// Type implements pflag.Value.
func (d *longDuration) Type() string { return "duration" }
