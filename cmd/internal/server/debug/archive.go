package debug

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
)

// partTimeout is the timeout for collecting one file, not counting the duration of a CPU profile.
const partTimeout = 20 * time.Second

// Archive holds the diagnostic data collected from a node. Its exported fields are saved in the
// archive as contents.json.
type Archive struct {
	Time    time.Time `json:"time"`
	Seconds int       `json:"seconds"` // the length of the CPU profile
	Parts   []string  `json:"parts"`
	// Failed maps the name of each file that could not be collected to the error message.
	Failed map[string]string `json:"failed"`

	files map[string][]byte
}

// Collect gathers all diagnostic files from a node. If seconds is 0, it omits
// the CPU and mutex profiles.
func Collect(ctx context.Context, seconds int, node api.Transport) *Archive {
	a := &Archive{
		Time:    time.Now().UTC().Truncate(time.Second),
		Seconds: seconds,
		Failed:  map[string]string{},
		files:   map[string][]byte{},
	}

	var mu sync.Mutex
	ask := func(part, seconds string, wait time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		b, err := api.Debug.Call(ctx, node, api.DebugQuery{Part: part, Seconds: seconds})

		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil:
			a.files[part] = b
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			a.Failed[part] = fmt.Sprintf("no response within %v", wait)
		default:
			a.Failed[part] = concealer{}.text(err.Error())
		}
	}

	// Dump the goroutines first, so that the dump does not show the requests for the other files.
	ask(goroutinesFile, "", partTimeout)
	var g sync.WaitGroup
	for _, part := range []string{heapFile, statusFile, clusterFile, metricsFile, settingsFile} {
		g.Go(func() { ask(part, "", partTimeout) })
	}
	if seconds > 0 {
		ask(cpuFile, strconv.Itoa(seconds), time.Duration(seconds)*time.Second+partTimeout)
		ask(mutexFile, "", partTimeout)
	}
	ask(leaksFile, "", partTimeout) // runs a garbage collection, which would distort the CPU profile
	g.Wait()

	a.Parts = slices.Sorted(maps.Keys(a.files))
	return a
}

// Write writes the archive as a tar.gz, with all files in the directory dir.
func (a *Archive) Write(w io.Writer, dir string) error {
	contents, err := json.MarshalIndent(a, "", "\t")
	if err != nil {
		return err
	}
	files := maps.Clone(a.files)
	files["contents.json"] = append(contents, '\n')

	packed := gzip.NewWriter(w)
	archive := tar.NewWriter(packed)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		h := &tar.Header{Name: dir + "/" + name, Mode: 0o600, Size: int64(len(files[name])), ModTime: a.Time}
		if err := archive.WriteHeader(h); err != nil {
			return err
		}
		if _, err := archive.Write(files[name]); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), packed.Close())
}
