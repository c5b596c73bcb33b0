package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/fetch"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/warm/modlist"
	"modmirror/replicate/backup"
)

// importRun holds the flags and the state of modmirror import.
type importRun struct {
	importer.Config
	node       *client.Client
	goSums     []string
	identities []string
	login      credential.Files
	build      config.Build
	access     config.BucketAccess
	tempDir    string
	out        *output
	bar        *progress.Bar
	problems   []importer.Problem // collected only with --json

	// These flags apply only to bundles.
	exporterKey string
	sumDBs      []string
}

func importCommand(build config.Build) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import DIR|URL|BUNDLE...",
		Short: "Copy the modules of another proxy or of a bundle into a running mirror",
		Long: `Import copies modules from an Athens store, a goproxy cache, a module cache, a backup of another
mirror, a module proxy at a URL, or the bucket of Athens or goproxy at s3://NAME, gs://BUCKET or
azblob://ACCOUNT/CONTAINER. A directory may be packed as a zip or tar. Import recognises the layout
and only reads the source.

Public versions are verified with the checksum database. Private versions keep the bytes of the
source and are compared with the files of --go-sum. Start with --dry-run, which shows the modules
that the mirror treats as public. After an interruption, run the same command again.

The checksum database may get up to three times --jobs lookups at once. A bucket gets one request
per 1,000 objects, and three per new or private version.

Bundles from modmirror export carry their own proofs, so a mirror with --offline accepts them. Their
public modules need no key. Everything else needs --exporter-key. --dry-run checks bundles without a
mirror.

If DIR is the data directory of a stopped node, such as the replaced-TIME that a restore leaves,
import copies the versions that the mirror lacks, private ones first. It names the damaged ones and
goes on. It leaves out the versions that were removed there, and copies no tokens or rules.

If DIR is the directory ledger of a former node, import copies its download history instead.

The exit code is 1 if a version was left out or a hash differs.`,
		Example: `  modmirror import /var/lib/athens --go-sum ~/src --dry-run
  modmirror import "$(go env GOMODCACHE)"
  modmirror import /var/lib/modmirror/replaced-20270102T030405.000Z
  modmirror import s3://acme-athens --bucket-region eu-central-1
  modmirror import https://nexus.example.com/repository/go --from-user ci --from-password-file pw
  modmirror import /media/usb/week1*.tar --exporter-key outer.key`,
		Args: cobra.MinimumNArgs(1),
	}

	c := &importRun{node: client.Flags(cmd), build: build, problems: []importer.Problem{}}
	fs := cmd.Flags()
	c.access.Flags(fs)
	fs.StringArrayVar(&c.goSums, "go-sum", nil,
		"compare private versions with this go.sum `file`, or all below a directory; repeatable")
	fs.BoolVar(&c.DryRun, "dry-run", false, "check private versions and count public ones; store nothing")
	fs.IntVar(&c.Jobs, "jobs", 16, "import this `number` of versions at a time")
	fs.StringVar(&c.login.Token, "from-token-file", "", "`file` with a bearer token for the URL")
	fs.StringVar(&c.login.User, "from-user", "", "log in at the URL with this user `name`")
	fs.StringVar(&c.login.Password, "from-password-file", "", "`file` with the password of --from-user")
	fs.StringSliceVar(&c.identities, "identity", nil,
		"read an encrypted backup or bundle with the private key in this `file`")
	fs.StringVar(&c.exporterKey, "exporter-key", "",
		"trust the bundles that are signed with this `key`, or with the key in a file")
	fs.StringSliceVar(&c.sumDBs, "sumdb", []string{"sum.golang.org"},
		"checksum `databases` that the dry run of a bundle trusts, as for modmirror serve")
	fs.StringVar(&c.tempDir, "temp-dir", "", "keep downloads and unpacked files in this `directory`")
	c.out = outputFlag(cmd)

	cmd.RunE = c.run
	return cmd
}

func isURL(from string) bool { return strings.Contains(from, "://") }

// check validates the arguments and reads the go.sum files.
func (c *importRun) check(cmd *cobra.Command, from string) error {
	hasUser, hasPassword := c.login.User != "", c.login.Password != ""
	if hasUser != hasPassword || hasUser && c.login.Token != "" {
		return config.Errorf("use either --from-token-file, or --from-user with --from-password-file")
	}
	if c.login.Name() != "" && config.IsBucket(from) {
		return config.Errorf("a bucket takes its cloud's variables, or key files such as --bucket-secret-key-file")
	}
	if _, err := os.Stat(from); err != nil && !isURL(from) {
		return config.Errorf("%v; name a directory, an archive, a backup, or a URL with "+
			"http://, https://, s3://, gs:// or azblob://", err)
	}

	c.NoLookup = noLookupPatterns()
	c.Sums = &modlist.List{}
	for _, path := range c.goSums {
		if err := c.Sums.Load(path, cmd.InOrStdin(), modlist.SumFiles); err != nil {
			return config.Errorf("--go-sum: %v", err)
		}
		if len(c.Sums.Builds)+len(c.Sums.Roots) > 0 {
			return config.Errorf("--go-sum: %s is not a go.sum", path)
		}
	}
	return checkJobs(c.Jobs)
}

func (c *importRun) run(cmd *cobra.Command, args []string) error {
	for i, arg := range args {
		args[i] = strings.TrimPrefix(arg, "file://")
	}
	if err := c.check(cmd, args[0]); err != nil {
		return err
	}
	ids, err := backup.ParseIdentities(c.identities)
	if err != nil {
		return err
	}

	if len(args) == 1 && ledger.IsDir(args[0]) {
		return c.importLedger(cmd.Context(), args[0])
	}

	c.bar = progress.New(cmd.ErrOrStderr())
	bundles, err := areBundles(args, ids)
	if err != nil {
		return err
	}
	if bundles {
		return c.importBundles(cmd, args, ids)
	}
	return c.importStore(cmd, args[0], ids)
}

// importStore imports from any source other than a bundle: a directory, an archive, a backup, a
// stopped node, a bucket or a module proxy.
func (c *importRun) importStore(cmd *cobra.Command, from string, ids backup.Identities) error {
	conn, err := c.node.DialWithRetries(cmd.Context(), retryConfig(c.bar))
	if err != nil {
		return err
	}
	defer conn.Close()
	c.Target = importer.NewRemote(conn, c.Jobs)

	isOfMirror := backup.IsDir(from) || backup.IsNodeDir(from)
	if fi, statErr := os.Stat(from); statErr == nil && fi.IsDir() && !isOfMirror {
		c.Source, err = source.OpenDir(cmd.Context(), from)
	} else {
		var tempDir string
		if tempDir, err = os.MkdirTemp(c.tempDir, "modmirror-import-"); err != nil {
			return config.Errorf("%v; name another directory with --temp-dir", err)
		}
		defer os.RemoveAll(tempDir)
		c.Source, err = c.openWithTempDir(cmd.Context(), from, tempDir, ids)
	}
	if err != nil {
		return err
	}
	defer c.Source.Close()

	return c.importAndReport(cmd, from)
}

// openWithTempDir opens a source that needs a directory for temporary files.
func (c *importRun) openWithTempDir(ctx context.Context, from, dir string,
	ids backup.Identities) (source.Source, error) {
	if config.IsBucket(from) {
		objects, err := c.access.Open(c.build, from)
		if err != nil {
			return nil, err
		}
		return source.OpenBucket(objects, dir, retryConfig(c.bar)), nil
	}
	if isURL(from) {
		return source.OpenProxy(ctx, source.ProxyConfig{
			URL:       from,
			Login:     c.login,
			Work:      dir,
			Wait:      retryConfig(c.bar),
			Wanted:    c.Sums,
			IsPrivate: c.isPrivate,
		})
	}
	return source.Open(ctx, from, dir, ids)
}

// isPrivate asks the mirror whether it treats mv as a private module.
func (c *importRun) isPrivate(ctx context.Context, mv module.Version) (bool, error) {
	s, err := c.Target.State(ctx, mv)
	if importer.IsRefused(err) {
		// Ignore the mirror's refusal here. The attempt to import the version will report it.
		return false, nil
	}
	return s.Private, err
}

func (c *importRun) importAndReport(cmd *cobra.Command, from string) error {
	layout, total := c.Source.Describe()
	fmt.Fprintf(cmd.ErrOrStderr(), "%s is %s\n", from, layout)

	c.Progress = func(done int) { c.bar.Versions(done, total) }
	c.Problem = c.reportProblem
	report, importErr := importer.Run(cmd.Context(), c.Config)
	c.bar.Done()

	err := c.out.report(struct {
		importer.Report
		Problems []importer.Problem `json:"problems"`
	}{report, c.problems})
	if importErr != nil {
		return fmt.Errorf("the import stopped: %w; run the same command again to continue", importErr)
	}
	return cmp.Or(err, failIf(len(report.Counts) > 0))
}

// reportProblem prints an import problem. With --json, it keeps the problem for the report instead.
func (c *importRun) reportProblem(p importer.Problem) {
	if c.out.asJSON {
		c.problems = append(c.problems, p)
		return
	}
	c.bar.Done()
	fmt.Fprintln(c.out, p)
}

func checkJobs(jobs int) error {
	if jobs < 1 || jobs > fetch.MaxImports {
		return config.Errorf("--jobs must be between 1 and %d", fetch.MaxImports)
	}
	return nil
}

// noLookupPatterns returns comma-separated patterns for the modules that the go command or Athens
// would not look up in a checksum database, according to the environment.
func noLookupPatterns() string {
	if patterns := cmp.Or(goEnv("GONOSUMDB"), goEnv("GOPRIVATE")); patterns != "none" {
		return patterns + "," + os.Getenv("ATHENS_GONOSUM_PATTERNS")
	}
	return ""
}

// goEnv reads a variable as "go env" does, but works without the go command.
func goEnv(name string) string {
	userFile := os.Getenv("GOENV")
	if dir, err := os.UserConfigDir(); userFile == "" && err == nil {
		userFile = filepath.Join(dir, "go", "env")
	}
	if userFile == "off" {
		userFile = ""
	}

	return cmp.Or(os.Getenv(name), readGoEnv(userFile, name), readGoEnv(installedGoEnv(), name))
}

// installedGoEnv returns the name of the file with the defaults of the Go installation, or "".
func installedGoEnv() string {
	if root := os.Getenv("GOROOT"); root != "" {
		return filepath.Join(root, "go.env")
	}

	program, err := exec.LookPath("go")
	if err == nil {
		program, err = filepath.EvalSymlinks(program)
	}
	if err != nil {
		return ""
	}
	return filepath.Join(filepath.Dir(program), "..", "go.env")
}

func readGoEnv(file, name string) (value string) {
	text, _ := os.ReadFile(file) // the go command also ignores a file that it cannot read
	for line := range strings.Lines(string(text)) {
		if v, ok := strings.CutPrefix(line, name+"="); ok {
			value = strings.TrimSpace(v)
		}
	}
	return value
}
