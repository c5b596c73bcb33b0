package config

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/printable"
)

// Service is the name of the systemd unit, and of its user.
const Service = "modmirror"

// Account is the user that a node runs as. A command that runs as root can read every file, so it
// uses the Account to check which files the node will be able to read.
type Account struct {
	runfile.User
	// InUnit is true if the node runs inside the systemd unit's sandbox.
	InUnit bool
}

// ServiceAccount returns the account of the systemd unit, or nil if its user does not exist.
func ServiceAccount() *Account {
	u, err := user.Lookup(Service)
	if err != nil {
		return nil
	}

	number := func(id string) int {
		// This cannot fail, because user and group ids are numeric on every system that runs
		// systemd.
		n, _ := strconv.Atoi(id)
		return n
	}
	a := &Account{User: runfile.User{UID: number(u.Uid), GID: number(u.Gid)}, InUnit: true}
	groups, _ := u.GroupIds() // on error, use only the primary group
	for _, id := range groups {
		a.Groups = append(a.Groups, number(id))
	}
	return a
}

// Unreadable describes a file that a node cannot read.
type Unreadable struct {
	Problem, Advice string
	IsHidden        bool // by the sandbox of the systemd unit
}

func (u Unreadable) Error() string { return u.Problem + "; " + u.Advice }

// Unreadable returns the files that exist, but that the account cannot read. It returns nil if the
// account is nil.
func (a *Account) Unreadable(ctx context.Context, files ...string) (all []Unreadable) {
	if a == nil {
		return nil
	}

	for _, file := range files {
		if failure := a.checkReadable(ctx, file); failure != nil {
			all = append(all, *failure)
		}
	}
	return all
}

// checkReadable explains why the account cannot read a file. It returns nil if the file is readable
// or does not exist.
func (a *Account) checkReadable(ctx context.Context, file string) *Unreadable {
	if !isPresent(file) {
		return nil
	}

	group := a.groupName()
	quoted := printable.Shell(file)
	advice := fmt.Sprintf("copy it with install -m 640 -g %s %s /etc/modmirror/, and name the copy", group, quoted)

	if a.InUnit && isHiddenByUnit(ctx, file) {
		return &Unreadable{
			Problem:  "the service cannot read " + file + ", because systemd hides its directory",
			Advice:   advice,
			IsHidden: true,
		}
	}
	if !isDenied(a.User, file, canRead) {
		return nil
	}

	if !isDenied(a.User, file, canFind) {
		// The directories are accessible, so only the file's own permissions need to change.
		advice = fmt.Sprintf("run: chgrp %s %s && chmod g+r %[2]s", group, quoted)
	} else if !a.InUnit {
		advice = "move it to a directory that this user can enter"
	}
	return &Unreadable{
		Problem: fmt.Sprintf("the node's user %s cannot read %s", a.userName(), file),
		Advice:  advice,
	}
}

// access is a kind of file permission that [isDenied] can test.
type access int

const (
	// canFind is the permission to traverse the directories that lead to the file.
	canFind access = iota
	canRead
)

func (a *Account) userName() string {
	if u, err := user.LookupId(strconv.Itoa(a.UID)); err == nil {
		return u.Username
	}
	return strconv.Itoa(a.UID)
}

func (a *Account) groupName() string {
	if g, err := user.LookupGroupId(strconv.Itoa(a.GID)); err == nil {
		return g.Name
	}
	return strconv.Itoa(a.GID)
}

// hiddenBy maps each directory to the systemd sandbox option that hides it from the service.
var hiddenBy = map[string]string{
	"/home/":     "ProtectHome",
	"/root/":     "ProtectHome",
	"/run/user/": "ProtectHome",
	"/tmp/":      "PrivateTmp",
	"/var/tmp/":  "PrivateTmp",
}

// isHiddenByUnit reports whether the systemd sandbox hides a file from the node. It queries
// systemd, because the operator may have changed the unit.
func isHiddenByUnit(ctx context.Context, file string) bool {
	// If the file is a broken symlink, target is empty and only the link's own path is checked.
	target, _ := filepath.EvalSymlinks(file)
	for dir, setting := range hiddenBy {
		if strings.HasPrefix(file, dir) || strings.HasPrefix(target, dir) {
			return ServiceProperty(ctx, setting) == "yes"
		}
	}
	return false
}

// ServiceProperty returns a property of the systemd unit, or "" if systemd does not answer.
func ServiceProperty(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	out, _ := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property", name, Service).Output()
	return strings.TrimSpace(string(out))
}

// Files returns the paths of the certificates, keys and credentials that the node reads. It leaves
// out the cluster token, which systemd reads for the node.
func (c *Node) Files() []string {
	tls := c.Cluster.TLS
	bucket := c.Bucket.Access
	files := slices.Concat(c.Private.Files(), c.OwnSumDB.KeyFiles, []string{
		c.ListenCert, c.ListenKey,
		tls.CA, tls.Cert, tls.Key,
		bucket.AccessKeyFile, bucket.SecretKeyFile, bucket.CAFile,
		c.Access.WebhookSecret,
		c.Edge.TokenFile,
		c.OTLP.HeaderFile,
		c.UpstreamLogin.Token, c.UpstreamLogin.Password,
	})
	for _, issuer := range c.Access.OIDC {
		files = append(files, issuer.Client.SecretFile)
	}

	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(name string) bool { return name == "" })
}

// CheckRereadable returns an error if one of the node's files is a pipe, as from a secret manager or
// from <(command). The node has consumed its contents, and opening it again could block.
func (c *Node) CheckRereadable() error {
	for _, file := range append(c.Files(), c.Cluster.TokenFile) {
		info, err := os.Stat(file) // a test start reports a missing file
		isPipe := err == nil && info.Mode()&fs.ModeNamedPipe != 0
		isInherited := file == "/dev/stdin" || strings.HasPrefix(file, "/dev/fd/")
		if isPipe || isInherited {
			return fmt.Errorf("%s can be read only once", file)
		}
	}
	return nil
}
