package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	gosumdb "golang.org/x/mod/sumdb"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/units"
	"modmirror/sumdb"
)

// Start starts a mirror on a data directory, without upstream or peers. It returns the mirror's
// URL, and a function that stops it and waits until the directory is no longer in use.
//
// The mirror must serve every stored artifact, regardless of rights, policy and removals. A
// refused version is not a fault of the backup, and a later policy may allow it.
type Start func(ctx context.Context, dir string) (url string, stop func() error, err error)

// Drill tests a backup. It restores the backup into a temporary directory below temp, starts a
// mirror there, and verifies a sample of the served artifacts and records. Then it removes the
// directory. An empty temp means [os.TempDir]. o.Dir is ignored.
func Drill(ctx context.Context, o RestoreOptions, temp string, start Start) (DrillReport, error) {
	d := drill{restore: newRestore(o)}
	d.restore.isDrill = true
	defer d.restore.copier.progress.Done()

	src, err := o.openSource(ctx)
	if err != nil {
		return d.report, fmt.Errorf("restore from %s: %w", o.From, err)
	}
	if err := errors.Join(d.run(ctx, src, temp, start), src.Close()); err != nil {
		return d.report, fmt.Errorf("check of the backup %s: %w", o.From, err)
	}
	return d.report, nil
}

// drill holds the state of one call of [Drill].
type drill struct {
	restore *restore
	report  DrillReport
	url     string // the URL of the mirror that runs on the restored directory
	client  *http.Client
}

// DrillReport is the result of [Drill].
type DrillReport struct {
	Restore RestoreReport `json:"restore"`
	// Ready is how long the restored mirror took to start, in seconds.
	Ready     float64 `json:"readySeconds"`
	Asked     int     `json:"askedVersions"` // number of versions in the verified sample
	Artifacts int     `json:"artifacts"`
	Lookups   int     `json:"lookups"`
	Bytes     int64   `json:"bytes"`
	Ask       float64 `json:"askSeconds"` // time taken to verify the sample
	// Seconds is the total time needed to restore the backup and start the mirror.
	Seconds float64 `json:"seconds"`

	Rules Rules `json:"rules"`
	// Continues lists the cluster's own checksum databases that could keep operating after a
	// restore.
	Continues []string `json:"continues,omitempty"`
	// Current is true if the cluster that was backed up is among the running ones.
	Current  bool     `json:"current"`
	Warnings []string `json:"warnings,omitempty"`
}

// Print writes the report in human-readable form.
func (d DrillReport) Print(w io.Writer) error {
	d.Restore.printChecked(w)
	d.printCatalog(w)
	_, err := fmt.Fprintf(w, "checked: a mirror without network served %s of %s (%s), "+
		"and %s that the go command's own code verified with nothing cached\n"+
		"the backup is good: restored in %s (copied in %s, checked in %s), ready after %s: "+
		"a client would have been served again after %s\n",
		units.Count(d.Artifacts, "artifact"), units.Count(d.Asked, "module version"), disk.Size(d.Bytes),
		units.Count(d.Lookups, "lookup"),
		seconds(d.Restore.Seconds), seconds(d.Restore.Copy), seconds(d.Restore.Verify),
		seconds(d.Ready), seconds(d.Seconds))
	return err
}

func (d *drill) run(ctx context.Context, src restoreSource, temp string, start Start) (err error) {
	dir, err := os.MkdirTemp(temp, "modmirror-drill-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	d.restore.Dir = filepath.Join(dir, "data")
	if err := d.restore.run(ctx, src); err != nil {
		return err
	}
	d.report.Restore = d.restore.report
	if err := d.checkCatalog(ctx, src); err != nil {
		return err
	}

	sample, err := sampleManifests(ctx, d.restore.Dir, d.report.Restore.Checked.Manifests)
	if err != nil {
		return err
	}
	if s, ok := src.(*continuousSource); ok {
		absent := d.report.Restore.Continuous.absent
		sample = slices.DeleteFunc(sample, func(m artifact.Manifest) bool { return absent[m.Zip.Digest] })
		if err := d.fetchSample(ctx, s, sample); err != nil {
			return err
		}
	}

	began := time.Now()
	var stop func() error
	d.url, stop, err = start(ctx, d.restore.Dir)
	if err == nil {
		defer func() { err = errors.Join(err, stop()) }()
		d.client = &http.Client{Transport: egress.NewTransport(egress.Options{Direct: true})}
		defer d.client.CloseIdleConnections()
		_, err = d.get(ctx, "/readyz", maxDrillResponse)
	}
	if err != nil {
		return fmt.Errorf("start a mirror on the restored data: %w", err)
	}
	d.report.Ready = time.Since(began).Seconds()
	d.report.Seconds = d.report.Restore.Seconds + d.report.Ready

	asked := time.Now()
	err = d.verifySample(ctx, sample)
	d.report.Ask = time.Since(asked).Seconds()
	return err
}

// maxDrillResponse is the size limit, in bytes, for responses other than artifacts.
const maxDrillResponse = 1 << 20

// get requests a path from the mirror. Anything but a 200 with at most limit bytes is an error.
func (d *drill) get(ctx context.Context, path string, limit int64) ([]byte, error) {
	ctx, cancel := stall.WithBudget(ctx, time.Minute)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, d.url+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := d.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(io.LimitReader(stall.Reporting(ctx, resp.Body), limit+1))
	if err == nil && (resp.StatusCode != http.StatusOK || int64(len(b)) > limit) {
		err = fmt.Errorf("%s: %s: %.300s", path, resp.Status, b)
	}
	return b, err
}

// drillSample is the number of versions that [Drill] requests from the restored mirror. A sample is
// enough, because the restore has already checked the other versions on disk.
const drillSample = 25

// verifySample requests module versions and verifies them, as a client with an empty cache does.
func (d *drill) verifySample(ctx context.Context, ms []artifact.Manifest) error {
	clients := map[string]*drillClient{}
	for _, db := range d.report.Restore.Manifest.Databases {
		c := &drillClient{ctx: ctx, drill: d, name: db.Name, key: db.Key}
		c.client = gosumdb.NewClient(c)
		clients[db.Name] = c
	}

	for _, man := range ms {
		if err := d.verifyArtifacts(ctx, man); err != nil {
			return fmt.Errorf("query the restored mirror for %s: %w", man.Module, err)
		}
		d.report.Asked++

		// Records in the cluster's own log were already verified as part of the catalog, so they
		// need no lookup. So were legacy records, which x/mod's client rejects. They occur if
		// --sumdb names the private checksum database of another mirror.
		if man.Record.IsOwn() || sumdb.IsLegacyRecord(man.Record.Text) {
			continue
		}
		if err := clients[man.Record.Database].check(man); err != nil {
			return fmt.Errorf("query the restored mirror for the record of %s: %w", man.Module, err)
		}
		d.report.Lookups++
	}
	return nil
}

// sampleManifests picks at most drillSample evenly spaced manifests from the catalog in dir.
func sampleManifests(ctx context.Context, dir string, total int) (ms []artifact.Manifest, err error) {
	c, err := OpenCatalog(dir)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	step := max(1, total/drillSample)
	i := 0
	for m, err := range c.Manifests(ctx) {
		if err != nil {
			return nil, err
		}
		if i%step == 0 && len(ms) < drillSample {
			ms = append(ms, m)
		}
		i++
	}
	return ms, nil
}

func (d *drill) verifyArtifacts(ctx context.Context, man artifact.Manifest) error {
	path, pathErr := module.EscapePath(man.Module.Path)
	version, versionErr := module.EscapeVersion(man.Module.Version)
	if err := errors.Join(pathErr, versionErr); err != nil {
		return err
	}

	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		ref := man.Ref(kind)
		if ref.IsZero() {
			continue
		}

		b, err := d.get(ctx, "/"+path+"/@v/"+version+"."+kind.String(), ref.Size)
		if err != nil {
			return err
		}
		if got := artifact.RefOf(b); got != ref {
			return fmt.Errorf("the %s has %d bytes with the SHA-256 %s, but the catalog says %d with %s",
				kind, got.Size, got.Digest, ref.Size, ref.Digest)
		}

		d.report.Artifacts++
		d.report.Bytes += ref.Size
	}
	return nil
}

// drillClient verifies records with the go command's checksum database client and an empty cache.
type drillClient struct {
	ctx             context.Context
	drill           *drill
	name            string
	key             string
	client          *gosumdb.Client
	securityMessage string // the last message passed to SecurityError
}

// check compares the sums in man with those in the mirror's answer to a lookup.
func (c *drillClient) check(man artifact.Manifest) error {
	wanted := []struct{ version, sum string }{
		{man.Module.Version + "/go.mod", man.ModSum},
		{man.Module.Version, man.ZipSum},
	}

	for _, want := range wanted {
		if want.sum == "" {
			continue
		}

		lines, err := c.client.Lookup(man.Module.Path, want.version)
		if c.securityMessage != "" {
			err = errors.Join(errors.New(c.securityMessage), err)
		}
		if err != nil {
			return err
		}

		if line := man.Module.Path + " " + want.version + " " + want.sum; !slices.Contains(lines, line) {
			return fmt.Errorf("%s says %q, but the catalog says %q", c.name, lines, line)
		}
	}
	return nil
}

// ReadRemote and the methods below implement [gosumdb.ClientOps].
func (c *drillClient) ReadRemote(path string) ([]byte, error) {
	return c.drill.get(c.ctx, "/sumdb/"+c.name+path, maxDrillResponse)
}

func (c *drillClient) ReadConfig(file string) ([]byte, error) {
	if file == "key" {
		return []byte(c.key), nil
	}
	return []byte{}, nil // no tree head is known
}

func (c *drillClient) WriteConfig(string, []byte, []byte) error { return nil }
func (c *drillClient) ReadCache(string) ([]byte, error)         { return nil, fs.ErrNotExist }
func (c *drillClient) WriteCache(string, []byte)                {}
func (c *drillClient) Log(string)                               {}
func (c *drillClient) SecurityError(msg string)                 { c.securityMessage = strings.TrimSpace(msg) }
