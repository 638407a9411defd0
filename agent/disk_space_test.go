package agent

import (
	"slices"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/mesh"
	"github.com/ganglion-mesh/ganglion/internal/wire/peerapi"
)

func TestFullDiskWarningNamesContainerScratchFiles(t *testing.T) {
	stored := []peerapi.Stored{{App: "db", Bytes: 9e9}, {App: "wiki", Scratch: 2e7, ScratchDir: "/var/cache"}, {App: "www", Scratch: 1e6}}
	full := durable.WriteFailureReason(syscall.ENOSPC)
	want := []string{`app wiki has 20 MB of scratch files, most of them in "/var/cache": delete them with ganglion exec, or update the app`}
	if got := mesh.WarningTexts(scratchFileNotes(full, stored)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := slices.Concat(scratchFileNotes("", stored), scratchFileNotes(durable.WriteFailureReason(syscall.EROFS), stored),
		scratchFileNotes(full, stored[:1]), scratchFileNotes(full, nil)); len(got) > 0 {
		t.Errorf("without a full disk or without scratch files: %q", got)
	}
}
