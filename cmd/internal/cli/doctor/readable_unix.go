//go:build unix

package doctor

import (
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// readable checks that the service's user can read the files. The other checks miss this if doctor
// runs as root. It ignores ACLs and groups that the unit adds, so it only warns.
func (e *exam) readable() {
	u, err := user.Lookup(e.User)
	if e.User == "" || err != nil {
		return
	}
	groups, _ := u.GroupIds() // without them, the primary group still counts
	for _, file := range append(e.Private.Files(), append([]string{e.ListenCert, e.ListenKey, e.TLS.CA, e.TLS.Cert, e.TLS.Key}, e.Files...)...) {
		if closed := closedTo(u.Uid, append(groups, u.Gid), file); closed != "" {
			e.add(Warn, "node", "run: chgrp "+e.User+" "+closed+" && chmod g+rX "+closed, "the service's user %s cannot read %s", e.User, file)
		}
	}
}

// closedTo returns the file or its nearest parent whose mode keeps a user from reading it, or "".
func closedTo(uid string, groups []string, file string) string {
	path, err := filepath.EvalSymlinks(file)
	if file == "" || err != nil {
		return ""
	}
	const read, search = 0o4, 0o1
	for need := os.FileMode(read); path != filepath.Dir(path); path, need = filepath.Dir(path), search {
		info, err := os.Stat(path)
		if err != nil {
			return ""
		}
		if !allows(info, uid, groups, need) {
			return path
		}
	}
	return ""
}

// allows reports whether a file's mode gives a user the permission need: 4, 2 or 1.
func allows(info os.FileInfo, uid string, groups []string, need os.FileMode) bool {
	switch st := info.Sys().(*syscall.Stat_t); {
	case uid == strconv.Itoa(int(st.Uid)):
		need <<= 6
	case slices.Contains(groups, strconv.Itoa(int(st.Gid))):
		need <<= 3
	}
	return info.Mode()&need != 0
}

// mayWrite reports whether both this process and the service's user, if known, may write path.
func (e *exam) mayWrite(path string) bool {
	const write = 0o2
	info, err := os.Stat(path)
	if err != nil || syscall.Access(path, write) != nil {
		return false
	}
	u, err := user.Lookup(e.User)
	if e.User == "" || err != nil {
		return true
	}
	groups, _ := u.GroupIds() // as in readable
	return allows(info, u.Uid, append(groups, u.Gid), write)
}
