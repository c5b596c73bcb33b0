package client

import (
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// AuditNow returns an audit entry with the current time, and this process's user as the actor.
func AuditNow(action, reason string) catalog.Audit {
	return catalog.Audit{Time: time.Now(), Actor: Actor(), Action: action, Reason: reason}
}

// Actor returns the current user for the audit log, as user@host.
func Actor() string {
	name := "uid " + strconv.Itoa(os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return printable.Text(name)
}

// FindMember returns the member with this name, id, or unique id prefix of at least 4 characters.
func FindMember(v cluster.View, nameOrID string) (cluster.MemberView, error) {
	var found []cluster.MemberView
	for _, m := range v.Nodes {
		if m.ID == nameOrID || m.Name == nameOrID {
			return m, nil
		}
		if len(nameOrID) >= 4 && strings.HasPrefix(m.ID, nameOrID) {
			found = append(found, m)
		}
	}

	switch len(found) {
	case 1:
		return found[0], nil
	case 0:
		return cluster.MemberView{}, fmt.Errorf("no member is called %q; see modmirror cluster members", nameOrID)
	}
	return cluster.MemberView{}, fmt.Errorf("%q is a prefix of %d ids; see modmirror cluster members",
		nameOrID, len(found))
}
