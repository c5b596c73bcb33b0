//go:build unix

package doctor

import (
	"os"
	"os/user"
	"slices"
	"strconv"
	"syscall"
)

// allows reports whether a file's mode grants the user the needed permission, which is 4 (read), 2
// (write) or 1 (execute).
func allows(info os.FileInfo, uid string, groups []string, need os.FileMode) bool {
	st := info.Sys().(*syscall.Stat_t)
	switch {
	case uid == strconv.Itoa(int(st.Uid)):
		need <<= 6
	case slices.Contains(groups, strconv.Itoa(int(st.Gid))):
		need <<= 3
	}
	return info.Mode()&need != 0
}

// mayWrite reports whether both this process and the service's user, if known, may write path.
func (c *checker) mayWrite(path string) bool {
	const write = 0o2
	info, err := os.Stat(path)
	if err != nil || syscall.Access(path, write) != nil {
		return false
	}

	u, err := user.Lookup(c.User)
	if c.User == "" || err != nil {
		return true
	}
	groups, _ := u.GroupIds() // on error, check only the primary group
	return allows(info, u.Uid, append(groups, u.Gid), write)
}
