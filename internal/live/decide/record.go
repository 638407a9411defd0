package decide

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// ProgramRun holds the input and output of one run of a user's program, such as an autoscaler. The input includes only the
// values that the program actually read.
type ProgramRun struct {
	View   intent.ViewData `json:"view"`
	Output intent.Output   `json:"output"`
}

// maxRecordJSON bounds a record before it is compressed.
const maxRecordJSON = 16 << 20

// Encode returns the record as gzipped JSON, for state.LiveDecision.Record. It returns nil if the record is too
// large.
func (run ProgramRun) Encode() []byte {
	text, err := json.Marshal(run)
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(text) // a write to a memory buffer cannot fail
	if errors.Join(err, w.Close()) != nil || len(text) > maxRecordJSON || out.Len() > state.MaxRecord {
		return nil
	}
	return out.Bytes()
}

// DecodeProgramRun reads the result of Encode.
func DecodeProgramRun(data []byte) (r ProgramRun, err error) {
	if len(data) == 0 {
		return r, errors.New("its view and output were too large to keep")
	}
	text, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		err = json.NewDecoder(io.LimitReader(text, maxRecordJSON)).Decode(&r)
	}
	if err != nil {
		return ProgramRun{}, fmt.Errorf("read its record: %w", err)
	}
	return r, nil
}
