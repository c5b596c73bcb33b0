package cli

import (
	"cmp"
	"errors"
	"runtime"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/bundle/export"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/base/units"
	"modmirror/mirror/warm"
	"modmirror/mirror/warm/modlist"
	"modmirror/replicate/backup"
)

// exportRun holds the flags of modmirror export.
type exportRun struct {
	export.Config
	node       *client.Client
	since      string
	split      string
	private    []string
	platforms  []string
	recipients []string
	out        *output
}

func exportCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export BUNDLE [FILE|DIR|MODULE@VERSION]...",
		Short: "Write modules with their proofs to a file, for an air-gapped mirror",
		Long: `Export writes a bundle: a tar with modules, their proofs and a signed list of contents. An offline
mirror loads it with modmirror import.

Name builds as for modmirror warm: go.sum files, checkouts, lists of versions, or what you type
after go install. The mirror fetches missing modules and toolchains.
--since adds all versions that it has stored after an earlier export.
Each module comes with its whole version list and its retractions. A retracted version comes with
the version that retracts it, and with that one's dependencies. For a refused version, only the
go.mod is exported. Private versions are left out unless --with-private names them. A module that
matches your GOPRIVATE or GONOPROXY is left out unless the mirror serves it as a private module.
Every bundle has the removals and malware blocks of the modules that it may name.

The exit code is 1 if a version of a build is left out. The bundle then has the others.`,
		Example: `  modmirror export /media/usb/week1.tar ~/src --platform linux/amd64,windows/amd64
  modmirror export /media/usb/week2.tar --since /media/usb/week1.tar --with-rules
  modmirror export all.tar.age --all --with-private '*' --split 4GB --recipient keys.txt`,
		Args: cobra.MinimumNArgs(1),
	}

	c := &exportRun{node: client.Flags(cmd)}
	fs := cmd.Flags()
	fs.StringVar(&c.since, "since", "",
		"add the versions that were stored after this `bundle`: its file or its id")
	fs.BoolVar(&c.All, "all", false, "add all stored versions")
	fs.StringSliceVar(&c.platforms, "platform", []string{runtime.GOOS + "/" + runtime.GOARCH},
		"add toolchains for these `platforms`, or none")
	fs.StringSliceVar(&c.private, "with-private", nil,
		"include the private modules that match these `patterns`; '*' for all")
	fs.BoolVar(&c.Rules, "with-rules", false,
		"include the policy with its advisories; it replaces that of the importing mirror")
	fs.StringVar(&c.split, "split", "", "write several files of at most this `size`, such as 4GB")
	fs.StringSliceVar(&c.recipients, "recipient", nil,
		"encrypt for this age or SSH public `key`, or for the keys in a file; repeatable")
	fs.Int64SliceVar(&c.InnerTrees, "inner-tree", nil,
		"also connect to a tree with this `number` of records, if an import requires it")
	fs.IntVar(&c.Jobs, "jobs", warm.DefaultJobs, "fetch this `number` of versions at a time")
	fs.StringVar(&c.TempDir, "temp-dir", "", "keep go.mod files and proofs in this `directory` during the export")
	c.out = outputFlag(cmd)

	cmd.RunE = c.run
	return cmd
}

// check validates the flags, and stores their parsed values in c.Config.
func (c *exportRun) check() (err error) {
	if err := export.CheckFile(c.File); err != nil {
		return config.Errorf("cannot write the bundle: %v", err)
	}
	if c.File == "-" {
		return config.Errorf("cannot write the bundle: name a file, not the standard output")
	}
	if c.Platforms, err = warm.ParsePlatforms(c.platforms); err != nil {
		return config.Errorf("--platform: %v", err)
	}

	for _, text := range c.private {
		p, err := names.ParsePattern(text)
		if err != nil {
			return config.Errorf("--with-private: %v", err)
		}
		c.Private = append(c.Private, p.String())
	}

	if c.split != "" {
		if c.Split, err = units.ParseSize(c.split); err != nil || c.Split < 100_000 {
			return config.Errorf("--split %s: want a size of at least 100KB, such as 4GB", c.split)
		}
	}
	if len(c.recipients) > 0 {
		if c.Recipients, err = backup.ParseRecipients(c.recipients); err != nil {
			return err
		}
	}

	if err := c.readSince(); err != nil {
		return err
	}
	return checkJobs(c.Jobs)
}

// readSince sets c.Since from --since, which is the ID or the file of an earlier bundle.
func (c *exportRun) readSince() error {
	if c.since != "" && c.All {
		return config.Errorf("use either --since or --all")
	}

	_, err := bundle.ID(c.since).Through()
	isID := err == nil
	if isID || c.since == "" {
		c.Since = bundle.ID(c.since)
		return nil
	}

	last, err := bundle.ReadHeader(c.since, nil)
	if errors.Is(err, bundle.ErrKey) {
		err = errors.New("it is encrypted")
	}
	if err != nil {
		return config.Errorf("--since %s: %v; name a bundle, or the id that its export printed (modmirror cluster audit has it too)", c.since, err)
	}

	c.Since = last.ID
	// The new bundle must prove that its checksum database trees extend those of the earlier bundle.
	// The mirror normally remembers the earlier tree sizes, but may have lost them in a restore from
	// a backup, so take them from the file.
	for _, db := range last.Databases {
		c.InnerTrees = append(c.InnerTrees, db.Size)
	}
	return nil
}

// loadBuilds sets c.Builds to the module versions to export, taken from the go.sum files,
// directories and versions in args. The list may be empty only if --since, --all or --with-rules is
// set.
func (c *exportRun) loadBuilds(cmd *cobra.Command, args []string) (skipped []error, err error) {
	if len(args) > 0 {
		if c.Builds, skipped, err = loadBuilds(cmd, args); !errors.Is(err, errNoBuilds) {
			return skipped, err
		}
	}

	c.Builds = new(modlist.List)
	if c.Since == "" && !c.All && !c.Rules {
		return nil, config.Errorf("nothing to export; after the new file, name a go.sum, a directory or MODULE@VERSION, or use --since or --all")
	}
	return nil, nil
}

func (c *exportRun) run(cmd *cobra.Command, args []string) error {
	c.File = args[0]
	if err := c.check(); err != nil {
		return err
	}

	skipped, err := c.loadBuilds(cmd, args[1:])
	if err != nil {
		return err
	}

	bar := progress.New(cmd.ErrOrStderr())
	if c.Conn, err = c.node.DialWithRetries(cmd.Context(), retryConfig(bar)); err != nil {
		return err
	}
	defer c.Conn.Close()

	c.Progress = bar.Versions
	c.NoProxy = noProxyPatterns()
	report, err := export.Run(cmd.Context(), c.Config)
	bar.Done()
	if err != nil {
		return err
	}

	return cmp.Or(c.out.report(report), failIf(len(report.Problems) > 0 || len(skipped) > 0))
}
