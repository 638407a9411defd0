// Command program is the demo's live program, for a ganglion binary that cannot be it.
package main

import (
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra"
	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(infra.Declare) }
