package config

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// managedDirs has the directories that systemd creates for a service: each option of the unit, with
// the place below which it names them.
var managedDirs = map[string]string{
	"StateDirectory":   "/var/lib",
	"LogsDirectory":    "/var/log",
	"CacheDirectory":   "/var/cache",
	"RuntimeDirectory": "/run",
}

// Sandbox describes where the next start of the systemd unit can write. A command runs outside of
// the sandbox, so it cannot find that out by trying.
type Sandbox struct {
	isReadOnly  bool     // everywhere but in these directories:
	created     []string // systemd makes them, and gives them to the service
	writable    []string
	usesJournal bool // for standard output
}

// ServiceSandbox queries systemd, because the operator may have changed the unit.
func ServiceSandbox(ctx context.Context) Sandbox {
	s := Sandbox{
		isReadOnly:  ServiceProperty(ctx, "ProtectSystem") == "strict",
		usesJournal: ServiceProperty(ctx, "StandardOutput") == "journal",
		writable:    []string{"/dev", "/proc", "/tmp", "/var/tmp"},
	}

	// An entry may have a "-" or "+" before its path, and further paths and options after colons.
	for option, parent := range managedDirs {
		for entry := range strings.FieldsSeq(ServiceProperty(ctx, option)) {
			name, _, _ := strings.Cut(entry, ":")
			s.created = append(s.created, filepath.Join(parent, name))
		}
	}
	for _, option := range []string{"ReadWritePaths", "BindPaths"} {
		for entry := range strings.FieldsSeq(ServiceProperty(ctx, option)) {
			s.writable = append(s.writable, strings.Split(strings.TrimLeft(entry, "-+"), ":")...)
		}
	}
	return s
}

// MakesRoomFor reports whether file is yet to be created, in a directory that systemd provides.
func (s Sandbox) MakesRoomFor(file string) bool {
	return !isPresent(file) && slices.Contains(s.created, filepath.Dir(file))
}

// CheckWrite returns an error if the sandbox keeps the service from writing to file.
func (s Sandbox) CheckWrite(file string) error {
	if s.usesJournal && (file == "/dev/stdout" || file == "/dev/stderr") {
		return fmt.Errorf("the service cannot open %s, a socket of the journal; write - for standard output", file)
	}

	path := withoutLinks(filepath.Join("/", file)) // the service runs in /
	contains := func(dir string) bool {
		return strings.HasPrefix(path+"/", strings.TrimSuffix(withoutLinks(dir), "/")+"/")
	}
	if !s.isReadOnly || slices.ContainsFunc(slices.Concat(s.created, s.writable), contains) {
		return nil
	}
	return fmt.Errorf("systemd does not let the service write to %s; see docs/monitoring.md#access-log", file)
}

// withoutLinks resolves the symbolic links in the part of an absolute path that exists.
func withoutLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(withoutLinks(parent), filepath.Base(path))
	}
	return path
}
