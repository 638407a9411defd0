// Program is the demo's autoscaler as a standalone binary. The demo builds it when the ganglion binary cannot act as the
// autoscaler itself.
package main

import (
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/internal/demo/infra"
	"github.com/ganglion-mesh/ganglion/intent"
)

func main() { intent.Live(infra.Declare) }
