// Command program is the demo's live program as a separate binary. It is used when the ganglion binary cannot serve as
// one.
package main

import (
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra"
	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(infra.Declare) }
