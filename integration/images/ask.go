//go:build linux

package images

import (
	"bufio"
	"bytes"
	"crypto/sha1"
	"crypto/subtle"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Password is what Ask logs in with. The first start of postgres needs it in POSTGRES_PASSWORD,
// and that of mariadb in MARIADB_PASSWORD.
const Password = "test-password"

// Answer is what a running image says about itself.
type Answer struct {
	UID     int    // of the process that answers
	Hits    int    // the answers so far, this one included; kept in the volume if the image has one
	Version string // the content of /version without surrounding space, or empty

	// Facts are further observations. static reports pid, gid, groups, cwd, hostname, tmp (ok or
	// an error), env.NAME and status.FIELD of /proc/self/status; node reports user, home and
	// localhost; python reports groups, setuid (the helper's euid), capability (the helper's
	// CapEff), pty and semaphore.
	Facts map[string]string
}

// Ask counts a hit in the named image over a connection to its port, and closes the connection.
// It speaks HTTP or the protocol of the database, and waits at most ten seconds.
func Ask(name string, conn net.Conn) (Answer, error) {
	defer conn.Close()
	ask := askHTTP
	switch name {
	case "postgres":
		ask = askPostgres
	case "redis":
		ask = askRedis
	case "mariadb":
		ask = askMariaDB
	}
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return Answer{}, fmt.Errorf("ask %s: %w", name, err)
	}
	answer, err := ask(conn, bufio.NewReader(conn))
	if err != nil {
		return Answer{}, fmt.Errorf("ask %s: %w", name, err)
	}
	answer.Version = strings.TrimSpace(answer.Version)
	return answer, nil
}

func askHTTP(w io.Writer, r *bufio.Reader) (a Answer, err error) {
	if _, err := io.WriteString(w, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return a, err
	}
	resp, err := http.ReadResponse(r, nil)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return a, fmt.Errorf("%s: %s", resp.Status, text)
	}
	err = json.NewDecoder(resp.Body).Decode(&a)
	return a, err
}

// parseRow parses "HITS UID VERSION". The last two are the output of image-label, which the
// entrypoint of a database passes to its server as a setting.
func parseRow(row string) (a Answer, err error) {
	if _, err := fmt.Sscan(row, &a.Hits, &a.UID); err != nil {
		return a, fmt.Errorf("unexpected reply %q", row)
	}
	a.Version = strings.TrimPrefix(row, strconv.Itoa(a.Hits)+" "+strconv.Itoa(a.UID))
	return a, nil
}

func askRedis(w io.Writer, r *bufio.Reader) (Answer, error) {
	if _, err := io.WriteString(w, "INCR hits\r\nCONFIG GET syslog-ident\r\nQUIT\r\n"); err != nil {
		return Answer{}, err
	}
	reply, err := io.ReadAll(r)
	if err != nil {
		return Answer{}, err
	}
	lines := strings.Split(string(reply), "\r\n") // :HITS *2 $12 syslog-ident $LENGTH LABEL +OK
	if len(lines) < 7 {
		return Answer{}, fmt.Errorf("unexpected reply %q", reply)
	}
	return parseRow(strings.TrimPrefix(lines[0], ":") + " " + lines[5])
}

func askPostgres(w io.Writer, r *bufio.Reader) (Answer, error) {
	message := func(kind, body string) string {
		return string(binary.BigEndian.AppendUint32([]byte(kind), uint32(len(body)+4))) + body
	}
	const query = "insert into kept values (1); select count(*) || ' ' || current_setting('image.label') from kept"
	send, row := message("", "\x00\x03\x00\x00user\x00postgres\x00\x00"), ""
	for {
		if _, err := io.WriteString(w, send); err != nil {
			return Answer{}, err
		}
		var head [5]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return Answer{}, err
		}
		body, err := io.ReadAll(io.LimitReader(r, int64(binary.BigEndian.Uint32(head[1:]))-4))
		if err != nil {
			return Answer{}, err
		}
		switch send = ""; {
		case head[0] == 'E':
			return Answer{}, fmt.Errorf("%s", bytes.ReplaceAll(body, []byte{0}, []byte{' '}))
		case head[0] == 'R' && string(body) == "\x00\x00\x00\x03": // asks for the password in clear text
			send = message("p", Password+"\x00")
		case head[0] == 'D' && len(body) > 6: // a row: the number of columns, a length, the value
			row = string(body[6:])
		case head[0] == 'Z' && row == "": // ready
			send = message("Q", query+"\x00")
		case head[0] == 'Z': // committed
			_, _ = io.WriteString(w, message("X", "")) // only keeps the server's log clean
			return parseRow(row)
		}
	}
}

func askMariaDB(w io.Writer, r *bufio.Reader) (Answer, error) {
	// exchange sends a packet unless it is empty, and returns the last of the next n packets.
	exchange := func(sequence int, packet string, n int) (reply []byte, err error) {
		if packet != "" {
			head := binary.LittleEndian.AppendUint32(nil, uint32(len(packet)|sequence<<24))
			_, err = w.Write(append(head, packet...))
		}
		for ; n > 0 && err == nil; n-- {
			reply, err = readMariaDBPacket(r)
		}
		return reply, err
	}
	greeting, err := exchange(0, "", 1)
	if err != nil {
		return Answer{}, err
	}
	_, fields, _ := strings.Cut(string(greeting), "\x00") // after the server's version
	if len(fields) < 43 {
		return Answer{}, fmt.Errorf("unexpected greeting %q", greeting)
	}
	once := sha1.Sum([]byte(Password))
	twice := sha1.Sum(once[:])
	proof := sha1.Sum([]byte(fields[4:12] + fields[31:43] + string(twice[:])))
	subtle.XORBytes(proof[:], proof[:], once[:])
	// Protocol 4.1 with mysql_native_password, packets up to 16 MB, utf8.
	login := "\x01\x82\x00\x00" + "\x00\x00\x00\x01" + "\x21" + strings.Repeat("\x00", 23) + "app\x00\x14" + string(proof[:])
	if _, err := exchange(1, login, 1); err != nil {
		return Answer{}, err
	}
	if _, err := exchange(0, "\x03insert into app.kept values (1)", 1); err != nil {
		return Answer{}, err
	}
	// The row follows the number of columns, the column and an end marker.
	row, err := exchange(0, "\x03select concat(count(*), ' ', @@report_host) from app.kept", 4)
	if err != nil {
		return Answer{}, err
	}
	_, _ = exchange(0, "\x01", 1) // quits, which only keeps the server's log clean
	return parseRow(string(row[1:]))
}

// readMariaDBPacket returns a packet that is not empty, or the server's error.
func readMariaDBPacket(r io.Reader) ([]byte, error) {
	var head uint32
	if err := binary.Read(r, binary.LittleEndian, &head); err != nil {
		return nil, err
	}
	packet := make([]byte, head&0xffffff)
	if _, err := io.ReadFull(r, packet); err != nil {
		return nil, err
	}
	if len(packet) == 0 || packet[0] == 0xff {
		return nil, fmt.Errorf("refused: %q", packet)
	}
	return packet, nil
}
