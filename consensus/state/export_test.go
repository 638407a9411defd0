package state

import (
	"io"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// The tests are outside the package, because topologytest and planner import it. This file
// gives them the private limits and stored forms.

const (
	FirstServicePort = firstServicePort
	ServicePortCount = servicePortCount
	MaxAllSealed     = maxTotalCiphertextBytes
	MaxLoanTime      = maxBudgetTokenLifetime
	MaxOutbox        = maxOutbox
	MaxSignature     = maxSignature
	SnapshotHeader   = snapshotHeader
	UsedUpKept       = usedUpRetention
)

type (
	Image     = stateSnapshot
	HostImage = hostSnapshot
)

var (
	PortsCollide = portsCollide
	DecodeBackup = decodeBackup
	EncodeStored = commandCodec.enc.Marshal
	DecodeImage  = snapshotCodec.dec.Unmarshal
)

func SameStored[T any](a, b T) bool { return sameEncoding(a, b) }

func (im stateSnapshot) State() (*State, error)  { return im.buildState() }
func (im stateSnapshot) Write(w io.Writer) error { return stateFormat.write(w, im) }

func (s *State) Image() Image                      { return s.toSerializedForm() }
func (s *State) Lent() int                         { return s.budgetGrants.tokensInUse() }
func (s *State) AdmittingKey(digest string) string { return s.keyring.trustedKeyThatSignedAll(digest) }
func (s *State) Remembered() (byID, byIndex int)   { return s.requests.Len(), s.requestIDsByIndex.Len() }
func (s *State) AddToken(t PutToken)               { s.tokens = insert(s.tokens, t.ID, t) }
func (s *State) SetNamedImages(list []NamedImage)  { s.images.Named = list }

// CheckGrowthUpTo is State.CheckGrowth with another limit.
func CheckGrowthUpTo(s *State, c Command, limit int) *topology.Rejected {
	return s.checkGrowth(c, limit)
}
