package runfile

import (
	"fmt"
	"os"
	"path/filepath"
)

// Started records how a node was started, so that commands can use the same settings. It contains
// no credentials, but the patterns of private modules can be confidential. It is therefore written
// only to the run file in the node's data directory, not to the copy that every user can read.
type Started struct {
	Dir    string `json:"dir"`              // the working directory
	Config string `json:"config,omitempty"` // absolute path of the configuration file, if any
	// Settings holds the values that were set by flags and MODMIRROR_ environment variables.
	Settings  []Setting `json:"settings"`
	Variables []Setting `json:"variables"` // other relevant variables, such as HTTPS_PROXY
	User      *User     `json:"user,omitempty"`

	// OtherUser is set by [Node.ReadStarted] if the node runs neither as root nor as the current
	// user.
	OtherUser bool `json:"-"`
}

// User holds the user and group ids that determine which files a process can access.
type User struct {
	UID    int   `json:"uid"`
	GID    int   `json:"gid"`
	Groups []int `json:"groups,omitempty"`
}

// Setting is the value of a flag or of an environment variable.
type Setting struct {
	Name   string   `json:"name"`
	Values []string `json:"values"` // a single value, unless the flag is repeatable
	// Source is "flag" if the value came from the command line, or the name of the environment
	// variable that set it.
	Source string `json:"source,omitempty"`
	Hidden bool   `json:"hidden,omitempty"` // whether a credential was removed from Values
}

// ReadStarted reads the node's startup settings from its run file.
func (n Node) ReadStarted() (*Started, error) {
	path := filepath.Join(n.DataDir, FileName)
	full, err := read(path, trustDirOwner)
	if err != nil {
		return nil, err
	}
	if full.Server != n.Server || full.Started == nil {
		return nil, fmt.Errorf("%s belongs to another node", path)
	}

	full.Started.OtherUser = !IsTrusted(path)
	return full.Started, nil
}

// IsTrusted reports whether a file belongs to root or the current user, and is not world-writable.
func IsTrusted(path string) bool {
	info, err := os.Stat(path)
	return err == nil && isTrustedFile(info)
}
