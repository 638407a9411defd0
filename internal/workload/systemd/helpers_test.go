//go:build linux

package systemd

import (
	"errors"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// A start that lacks the command line of its helper process fails for good, and says why.
func TestStartWithoutAHelperCommandFailsPermanently(t *testing.T) {
	d := &Driver{}
	_, image := prepareImage(d, workload.Spec{}, nil)
	_, singleton := d.startSingletonCopy(t.Context(), nil, workload.Spec{}, 1)
	for kind, err := range map[string]error{"image": image, "singleton": singleton} {
		if !errors.Is(err, workload.ErrNoHelpers) || !errors.As(err, new(*workload.StartError)) {
			t.Errorf("%s: %v", kind, err)
		}
	}
}
