package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/cmd/internal/server"
	"modmirror/replicate/peer"
)

// "modmirror config check" tests a start if the settings are those of this machine's node. Other
// settings, as in a CI job, may name the files and addresses of another machine, so they get that
// test only with --test-start.

// nextStart is the next start of this machine's node.
type nextStart struct {
	account *config.Account
	running *localNode // nil if the node is stopped
	isUnit  bool       // a container may have the unit's file too
}

// findNextStart returns nil unless the flags in fs have the settings of this machine's node.
func findNextStart(fs *pflag.FlagSet) *nextStart {
	s := &nextStart{account: nodeAccount(fs), running: findLocalNode(fs, io.Discard)}
	if s.account == nil {
		return nil
	}

	_, systemdErr := os.Stat(config.SystemUnit.Running)
	s.isUnit = s.account.InUnit && systemdErr == nil
	isStoppedUnit := s.isUnit && valueIfSet(fs, "data-dir") == config.SystemUnit.DataDir
	if s.running == nil && !isStoppedUnit {
		return nil
	}
	if config.IsReadForInstall(fs) { // its paths are not those of a node that runs from the directory
		return nil
	}
	return s
}

// credentialsDir has the files that systemd passes to a service. It hides them from other processes.
const credentialsDir = "/run/credentials/"

// test returns the error that would stop the node with the settings c.
func (s *nextStart) test(ctx context.Context, c config.Node) error {
	if err := s.checkTestable(c); err != nil {
		return fmt.Errorf("%w: %v", server.ErrUntested, err)
	}

	if s.isUnit && strings.HasPrefix(c.Cluster.TokenFile, credentialsDir) { // a copy from the last start
		c.Cluster.TokenFile = config.SystemUnit.TokenFile
		if _, err := os.Stat(c.Cluster.TokenFile); err != nil {
			c.Cluster.TokenFile = ""
		}
		if err := c.Check(); err != nil {
			return err
		}
	}

	var held []string
	if s.running != nil {
		_, address, _ := strings.Cut(s.running.Server, "://")
		held = []string{address, s.running.Peer}
	}
	if err := server.TestAddresses(ctx, c, held...); err != nil {
		return err
	}

	if s.isUnit {
		if err := s.testUnit(ctx, &c); err != nil {
			return err
		}
	}
	return s.testAsNode(ctx, c)
}

// checkTestable returns an error if this command lacks something that the node has.
func (s *nextStart) checkTestable(c config.Node) error {
	if uid := os.Geteuid(); uid != 0 && uid != s.account.UID {
		return errors.New("run this command as root, or as the node's user")
	}

	if err := c.CheckRereadable(); err != nil {
		return err
	}

	files := c.Files()
	if !s.isUnit { // the unit's token has a known original
		files = append(files, c.Cluster.TokenFile)
	}
	isFromSystemd := func(file string) bool { return strings.HasPrefix(file, credentialsDir) }
	if i := slices.IndexFunc(files, isFromSystemd); i >= 0 {
		return fmt.Errorf("only the service can read %s", files[i])
	}

	if s.running == nil || c.Bucket.URL == "" {
		return nil
	}
	for _, v := range s.running.started.Variables {
		if v.Hidden && !config.IsNetworkVariable(v.Name) && os.Getenv(v.Name) == "" {
			return fmt.Errorf("the bucket may need the node's %s", v.Name)
		}
	}
	return nil
}

// testUnit tests what systemd adds to a start, and takes the files that systemd provides out of c.
func (s *nextStart) testUnit(ctx context.Context, c *config.Node) error {
	for _, failure := range s.account.Unreadable(ctx, c.Files()...) {
		if failure.IsHidden {
			return failure
		}
	}

	if c.Cluster.TokenFile == config.SystemUnit.TokenFile { // only root can read it
		if _, err := peer.ReadToken(c.Cluster.TokenFile); err != nil && os.Geteuid() == 0 {
			return config.Errorf("--cluster-token-file: %v", err)
		}
		c.Cluster.TokenFile = ""
	}

	file := c.AccessLog.File
	if file == "" || file == "-" {
		return nil
	}
	sandbox := config.ServiceSandbox(ctx)
	if err := sandbox.CheckWrite(file); err != nil {
		return config.Errorf("--access-log: %v", err)
	}
	if sandbox.MakesRoomFor(file) {
		c.AccessLog.File = ""
	}
	return nil
}

// testAsNode runs the test start as the node's user, because root can open any file.
func (s *nextStart) testAsNode(ctx context.Context, c config.Node) (err error) {
	if c.Build.OwnsProcess && os.Geteuid() != s.account.UID {
		if u, err := user.LookupId(strconv.Itoa(s.account.UID)); err == nil {
			// A cloud's credentials may be there. Setenv cannot fail for these values.
			_ = os.Setenv("HOME", u.HomeDir)
		}
	}

	restore, err := s.account.Assume()
	if err != nil {
		return fmt.Errorf("%w: change to the node's user: %v", server.ErrUntested, err)
	}
	defer func() { err = errors.Join(err, restore()) }()

	if s.running != nil && !runfile.SameFile(c.DataDir, s.running.DataDir) {
		if err := server.TestDataDir(c.DataDir); err != nil {
			return err
		}
	}
	return server.TestStart(ctx, c)
}

// testStart tests a start with the settings c, which come from the flags in fs. An error that says
// nothing about the settings is only a warning, unless the operator has asked for the test.
func testStart(ctx context.Context, fs *pflag.FlagSet, c config.Node, warnings io.Writer) error {
	isAsked, _ := fs.GetBool("test-start") // the flag exists
	if fs.Changed("test-start") && !isAsked {
		return nil
	}

	// The node derives these defaults itself.
	if !fs.Changed("upstream") {
		c.Upstream = ""
	}
	if !fs.Changed("peer-listen") {
		c.Cluster.PeerListen = ""
	}

	var err error
	if next := findNextStart(fs); next != nil {
		err = next.test(ctx, c)
	} else if isAsked {
		// Another node may have these ports until it is replaced.
		err = cmp.Or(server.TestPorts(ctx, c, c.Listen, c.PeerAddress()), server.TestStart(ctx, c))
	}

	switch {
	case err == nil:
		return nil
	case !errors.Is(err, server.ErrUntested):
		return config.Errorf("the node would not start: %v", config.Locate(fs, err))
	case isAsked:
		return err
	}
	fmt.Fprintln(warnings, "warning:", config.HideCredentials(err.Error()))
	return nil
}

// adoptUnitEnvironment gives this process the variables that the next start of the systemd service
// gets, if the flags in fs select that service. The command's own variables take precedence.
func adoptUnitEnvironment(fs *pflag.FlagSet, build config.Build) {
	unit := config.SystemUnit
	if _, err := os.Stat(unit.Running); err != nil || !build.OwnsProcess {
		return
	}

	file := cmp.Or(valueIfSet(fs, "config"), os.Getenv(config.Variable("config")))
	if n := findLocalNode(fs, io.Discard); file == "" && n != nil {
		file = n.started.Config
	} else if file == "" {
		file = unit.Config
	}
	if !runfile.SameFile(file, unit.Config) {
		return
	}

	variables, _ := unit.Environment() // a user who cannot read this file cannot read the settings either
	for name, value := range variables {
		if os.Getenv(name) == "" {
			_ = os.Setenv(name, value) // systemd ignores a value with a null byte too
		}
	}
}
