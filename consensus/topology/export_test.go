package topology

import (
	"io"
	"reflect"
)

// The tests are outside the package, because topologytest and planner import it. This file
// gives them the private limits and stored forms.

const (
	FirstServicePort = firstServicePort
	ServicePortCount = servicePortCount
	MaxAllSealed     = maxAllSealed
	MaxLoanTime      = maxLoanTime
	MaxOutbox        = maxOutbox
	MaxSignature     = maxSignature
	SnapshotHeader   = snapshotHeader
	UsedUpKept       = usedUpKept
)

type (
	Image     = image
	HostImage = hostImage
)

var (
	DecodeBackup = decodeBackup
	EncodeStored = commandCodec.enc.Marshal
	DecodeImage  = snapshotCodec.dec.Unmarshal
)

func SameStored[T any](a, b T) bool { return sameStored(a, b) }

func FitsLevel(v any, level uint) error {
	return ThisRelease().above(level).fits(reflect.ValueOf(v), level)
}

func (im image) State() (*State, error)  { return im.state() }
func (im image) Write(w io.Writer) error { return stateFrame.write(w, im) }

func (p ServicePort) Collides(o ServicePort) bool { return p.collides(o) }

func (s *State) Image() Image                      { return s.image() }
func (s *State) Lent() int                         { return s.loans.lent() }
func (s *State) AdmittingKey(digest string) string { return s.keyring.admittingKey(digest) }
func (s *State) Remembered() (byID, byIndex int)   { return s.requests.Len(), s.replay.Len() }
func (s *State) AddToken(t PutToken)               { s.tokens = insert(s.tokens, t.ID, t) }
func (s *State) SetNamedImages(list []NamedImage)  { s.images.Named = list }
