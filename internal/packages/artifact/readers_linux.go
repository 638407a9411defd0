package artifact

import (
	"encoding/binary"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// The format of a POSIX ACL in an extended attribute, from linux/posix_acl_xattr.h. Entries are ordered by tag and id.
const (
	aclAttribute = "system.posix_acl_access"
	aclVersion   = 2

	aclOwner       = 0x01
	aclUser        = 0x02
	aclOwningGroup = 0x04
	aclGroup       = 0x08
	aclMask        = 0x10
	aclOthers      = 0x20

	aclNoID         = math.MaxUint32
	aclReadAndEnter = 5
)

// setACL replaces the mode and the ACL of a directory in one step.
func setACL(dir string, readers []Reader) error {
	acl := binary.LittleEndian.AppendUint32(nil, aclVersion)
	add := func(tag, permissions uint16, id uint32) {
		acl = binary.LittleEndian.AppendUint16(acl, tag)
		acl = binary.LittleEndian.AppendUint16(acl, permissions)
		acl = binary.LittleEndian.AppendUint32(acl, id)
	}

	add(aclOwner, aclReadAndEnter, aclNoID)
	for i, r := range readers {
		if r.UID != AnyUser && (i == 0 || r.UID != readers[i-1].UID) {
			add(aclUser, aclReadAndEnter, uint32(r.UID))
		}
	}
	add(aclOwningGroup, 0, aclNoID)
	for _, r := range readers {
		if r.UID == AnyUser {
			add(aclGroup, aclReadAndEnter, uint32(r.GID))
		}
	}
	add(aclMask, aclReadAndEnter, aclNoID)
	add(aclOthers, 0, aclNoID)
	return os.NewSyscallError("setxattr", unix.Setxattr(dir, aclAttribute, acl, 0))
}
