package durable

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// DamagedSuffix is appended to the name of a damaged file that was moved aside.
const DamagedSuffix = ".damaged"

// ErrDamaged is returned for a file whose content has changed since it was written.
var ErrDamaged = errors.New("damaged")

// LaterFormatError is returned for a file that a later release wrote in a format
// that this one cannot read. Such a file must not be overwritten.
type LaterFormatError struct{ Format, Known int }

func (e *LaterFormatError) Error() string {
	return fmt.Sprintf("format %d was written by a later release, this release reads up to format %d; install the later release again", e.Format, e.Known)
}

// headerPattern matches the header "_format/N":CHECKSUM, the first member of an encoded JSON object. N is the format number.
// The checksum covers N and the rest of the object. The header deliberately looks like an ordinary entry such as "web/2":7.
// So code that is unaware of it can still decode the object, even into a map from copy ids to numbers.
var headerPattern = lazyregexp.New(`^\{"_format/([0-9]{1,9})":([0-9]{1,10})([,}])`)

// Marshal encodes v as JSON. An object gets a header with the format number and a checksum. A list cannot have a header, so
// it is always of format 1 and has no checksum: if a damaged entry would do harm, the caller must validate the entries.
func Marshal(format int, v any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}

	if body[0] != '{' {
		if format != 1 {
			return nil, fmt.Errorf("encode format %d: only objects have a format number", format)
		}
		return body, nil
	}

	rest := body[1:]
	if rest[0] != '}' {
		rest = append([]byte{','}, rest...)
	}
	number := strconv.Itoa(format)
	return fmt.Appendf(nil, `{"_format/%s":%d%s`, number, checksum(number, rest), rest), nil
}

// checksum returns the CRC-32C of the format number and the rest of a JSON object. It never returns 0. Some readers decode
// the whole object, checksum included, into a map of numbers, and reject zero values.
func checksum(formatNumber string, rest []byte) uint32 {
	sum := crc32.Update(0, crc32.MakeTable(crc32.Castagnoli), []byte(formatNumber))
	return max(1, crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), rest))
}

// Unmarshal decodes the output of Marshal into v. It returns a LaterFormatError if the format number is above maxFormat, and
// ErrDamaged if the data is corrupt. In both cases v is unchanged. JSON without a header has format 1.
func Unmarshal[T any](data []byte, maxFormat int, v *T) error {
	if m := headerPattern().FindSubmatchIndex(data); m != nil {
		number, rest := string(data[m[2]:m[3]]), data[m[6]:]
		if want := string(data[m[4]:m[5]]); want != strconv.FormatUint(uint64(checksum(number, rest)), 10) {
			return fmt.Errorf("%w: the checksum does not match", ErrDamaged)
		}
		if format, _ := strconv.Atoi(number); format > maxFormat {
			return &LaterFormatError{Format: format, Known: maxFormat}
		}
		data = append([]byte{'{'}, bytes.TrimPrefix(rest, []byte{','})...)
	}

	var decoded T
	if err := json.Unmarshal(data, &decoded); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if !bytes.Equal(data, []byte("null")) {
		*v = decoded
	}
	return nil
}

// Read decodes the file at path into v, as Unmarshal does. If there is no such file, v is unchanged.
func Read[T any](path string, maxFormat int, v *T) error {
	data, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EBADMSG):
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	case err == nil:
		err = Unmarshal(data, maxFormat, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// ReadOrQuarantine is like Read, for a file that the caller can do without. If the file is damaged, it is moved aside and v is
// unchanged. The log message includes the given consequence of losing the file.
func ReadOrQuarantine[T any](path string, maxFormat int, v *T, log *slog.Logger, consequence string) error {
	err := Read(path, maxFormat, v)
	if !errors.Is(err, ErrDamaged) {
		return err
	}
	return QuarantineFile(path, err, log, consequence)
}

// QuarantineFile renames a damaged file by appending DamagedSuffix, replacing an earlier such file. It logs the cause, and the
// given consequence of losing the file.
func QuarantineFile(path string, cause error, log *slog.Logger, consequence string) error {
	if err := os.Rename(path, path+DamagedSuffix); err != nil {
		return fmt.Errorf("%w; move it aside: %w", cause, err)
	}
	log.Error("a damaged file was moved aside: "+consequence, "file", path, "moved_to", path+DamagedSuffix, "error", cause)
	return nil
}
