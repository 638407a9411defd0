package api_test

import (
	"fmt"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// Decide by the code of an error, because its message may change in any release.
func ExampleCodeOf() {
	err := fmt.Errorf("scale web: %w", &api.Error{Code: api.CodeNoLeader, Message: "the mesh has no leader"})
	switch api.CodeOf(err) {
	case api.CodeNoLeader:
		fmt.Println("nothing has changed; try again")
	case api.CodeUnknown:
		fmt.Println("read the status before you try again")
	}
	// Output: nothing has changed; try again
}
