package procfs

import (
	"bytes"
	"errors"
	"fmt"
)

// Record is one message of the kernel log.
type Record struct {
	Priority uint64 // the severity plus 8 times the facility
	Seq      uint64 // rises by one from message to message
	Text     []byte // the message's first line; shares memory with the parsed input
}

// FromKernel reports whether the kernel wrote the message, and not a program.
func (r Record) FromKernel() bool { return r.Priority < 8 }

// MaxRecord is larger than any record that one read of /dev/kmsg returns.
const MaxRecord = 8 << 10

// ParseRecord parses the result of one read of /dev/kmsg: "priority,seq,time,flags[,…];text", followed by lines about
// the device.
func ParseRecord(b []byte) (Record, error) {
	head, text, ok := bytes.Cut(b, []byte{';'})
	if !ok || len(b) > MaxRecord {
		return Record{}, errors.New("parse kernel message: no text")
	}
	var r Record
	var err1, err2 error
	prio, rest, _ := bytes.Cut(head, []byte{','})
	seq, _, _ := bytes.Cut(rest, []byte{','})
	r.Priority, err1 = parseUint(prio)
	r.Seq, err2 = parseUint(seq)
	if err := errors.Join(err1, err2); err != nil {
		return Record{}, fmt.Errorf("parse kernel message %.40q: %w", head, err)
	}
	r.Text, _ = cutLine(text)
	return r, nil
}

// Kill is a process that the OOM killer has chosen or killed.
type Kill struct {
	PID   int
	Name  []byte // the program's name; aliases the input, and may be empty
	Group []byte // the control group's path; aliases the input, and may be empty
	Memcg bool   // a cgroup ran out of memory, not the host
	Done  bool   // the process has been killed; if false, the OOM killer has only selected it so far
}

// ParseKill parses a kernel message about an OOM kill. Kernels since 5.0 write two messages for each kill: the choice
// of the victim, with its cgroup, and then the kill itself. Older kernels write only the second.
func ParseKill(text []byte) (Kill, bool) {
	if rest, ok := bytes.CutPrefix(text, []byte("oom-kill:")); ok {
		return parseOOMVictimMessage(rest)
	}

	const killed = "illed process " // the leading K is checked below
	i := bytes.Index(text, []byte(killed))
	if i < 1 || i > 64 || text[i-1] != 'K' {
		return Kill{}, false
	}
	word, rest := cutWord(text[i+len(killed):])
	pid, err := parseUint(bytes.TrimRight(word, ","))
	if err != nil || pid == 0 || pid > 1<<31-1 {
		return Kill{}, false
	}

	k := Kill{PID: int(pid), Memcg: bytes.HasPrefix(text, []byte("Memory cgroup")), Done: true}
	if len(rest) > 1 && rest[0] == ' ' && rest[1] == '(' {
		if end := bytes.LastIndexByte(rest, ')'); end > 1 {
			k.Name = rest[2:end]
		}
	}
	return k, true
}

// parseOOMVictimMessage parses "constraint=…,nodemask=…,oom_memcg=/a,task_memcg=/a/b,task=name,pid=1,uid=0". Names may contain
// commas and equals signs, so the pid is searched from the end, and the group is the text between task_memcg and task.
func parseOOMVictimMessage(b []byte) (Kill, bool) {
	k := Kill{Memcg: bytes.HasPrefix(b, []byte("constraint=CONSTRAINT_MEMCG"))}
	i := bytes.LastIndex(b, []byte(",pid="))
	if i < 0 {
		return Kill{}, false
	}
	word, _, _ := bytes.Cut(b[i+len(",pid="):], []byte{','})
	pid, err := parseUint(word)
	if err != nil || pid == 0 || pid > 1<<31-1 {
		return Kill{}, false
	}
	k.PID = int(pid)

	b = b[:i]
	_, after, ok := bytes.Cut(b, []byte(",task_memcg="))
	if !ok {
		return k, true
	}
	if j := bytes.Index(after, []byte(",task=")); j >= 0 {
		k.Group, k.Name = after[:j], after[j+len(",task="):]
	}
	return k, true
}
