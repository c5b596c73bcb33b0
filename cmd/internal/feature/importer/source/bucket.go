package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/store/bucket"
)

// Objects is the part of a [bucket.Store] that an import uses. It has no method that modifies the
// bucket.
type Objects interface {
	Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error)
	List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error]
	String() string
}

// bucketSource is a [Source] that reads from another proxy's bucket. The layout is detected
// separately for each object.
type bucketSource struct {
	objects Objects
	workDir string        // directory for downloads
	host    *outlast.Host // retries requests after temporary errors
}

// OpenBucket returns a Source that reads from a bucket. Zips are downloaded into the work
// directory.
func OpenBucket(objects Objects, work string, wait outlast.Config) Source {
	return &bucketSource{objects: objects, workDir: work, host: wait.Host(objects.String(), nil)}
}

// Describe does not count the versions, because the bucket would have to be listed twice.
func (b *bucketSource) Describe() (string, int) { return "a bucket", unknownCount }
func (b *bucketSource) Close() error            { return nil }

// Versions pairs each go.mod with its zip in one pass over the sorted listing. In every layout, a
// go.mod sorts before its zip. Only versions with a longer name can come between the two, such as
// v1.0.0-a.new between v1.0.0-a.mod and v1.0.0-a.zip. The pairs therefore nest, and a stack can
// track the versions whose zip has not been seen yet.
func (b *bucketSource) Versions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		var pending pendingVersions

		found := false
		for name, err := range b.names(ctx) {
			if err != nil {
				yield(Version{}, fmt.Errorf("list %s: %w", b.objects, err))
				return
			}
			files, ok := b.filesOf(name)
			if !ok {
				continue
			}
			found = true

			// If the listing has passed the name of a pending version's zip, that zip is missing.
			for len(pending) > 0 && pending.top().zip < name {
				if !yield(pending.pop(), nil) {
					return
				}
			}

			completesPair := len(pending) > 0 && pending.top().zip == name
			if !completesPair {
				pending = append(pending, files)
			}
			if name == files.zip {
				v := pending.pop()
				v.Zip = true
				if !yield(v, nil) {
					return
				}
			}
		}

		for len(pending) > 0 {
			if !yield(pending.pop(), nil) {
				return
			}
		}
		if !found {
			yield(Version{}, fmt.Errorf("%s has no module versions: expected MODULE/@v/VERSION.zip or "+
				"MODULE/VERSION/source.zip; check the bucket's name and prefix", b.objects))
		}
	}
}

// pendingVersions is a stack of the versions whose zip has not appeared in the listing yet.
type pendingVersions []bucketFiles

func (p pendingVersions) top() bucketFiles { return p[len(p)-1] }

// pop removes and returns the top version. The result's Zip field is false, and the caller sets it
// if the zip has appeared in the bucket's listing.
func (p *pendingVersions) pop() Version {
	files := p.top()
	*p = (*p)[:len(*p)-1]
	return Version{Module: files.module, Mod: files.hasMod, Files: files}
}

// names yields the names of all objects in the bucket. After a temporary error, it resumes the
// listing where it left off.
func (b *bucketSource) names(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		after := "" // the last name that was yielded
		done := false
		list := func(ctx context.Context) error {
			start := after
			for o, err := range b.objects.List(ctx, "", start) {
				switch {
				case err != nil && after != start:
					// This attempt made progress before it failed. Report success, so that the
					// loop below resumes the listing with a fresh retry budget.
					return nil
				case err != nil:
					return markBusy(err)
				case o.Name <= after:
					return errors.New("the server does not sort its listing; copy the bucket to a directory, and import that")
				}

				b.host.Reached()
				after = o.Name
				if !yield(o.Name, nil) {
					break
				}
			}
			done = true
			return nil
		}

		for !done {
			if err := b.host.Do(ctx, "", list); err != nil {
				yield("", err)
				return
			}
		}
	}
}

// get downloads an object and passes its body to the callback. After a temporary error it retries,
// so the callback may run more than once.
func (b *bucketSource) get(ctx context.Context, name string, use func(io.Reader) error) error {
	return b.host.Download(ctx, name, func(ctx context.Context) (io.ReadCloser, error) {
		body, _, err := b.objects.Get(ctx, name)
		return body, markBusy(err)
	}, use)
}

// markBusy tells an [outlast.Host] that a transient error is a response, so the server is reachable.
// It returns other errors unchanged.
func markBusy(err error) error {
	if errors.Is(err, bucket.ErrBusy) {
		return outlast.MarkStatus(err, http.StatusServiceUnavailable, nil)
	}
	return err
}

// bucketFiles implements [Files] for a version stored in a bucket.
type bucketFiles struct {
	source         *bucketSource
	module         module.Version
	info, mod, zip string // object names
	hasMod         bool
}

// filesOf derives a module version and the names of all its files from the name of one object. It
// returns false if the object is neither a go.mod file nor a module zip.
func (b *bucketSource) filesOf(name string) (f bucketFiles, ok bool) {
	if unpackedModule.MatchString(name) {
		return bucketFiles{}, false
	}

	dir, file := path.Split(name)
	dirName := path.Base(dir)
	stem, _, isModOrZip := cutFileName(file)

	var version string
	switch {
	case isModOrZip && unescape(dirName) == "@v": // GOPROXY layout
		version = stem
		f.mod = dir + stem + ".mod"
		f.zip = dir + stem + ".zip"
	case isVersion(unescape(dirName)) && (file == "go.mod" || file == athensZip): // Athens layout
		version = dirName
		f.mod = dir + "go.mod"
		f.zip = dir + athensZip
	default:
		return bucketFiles{}, false
	}

	moduleDir := path.Dir(strings.TrimSuffix(dir, "/"))
	f.source = b
	f.module = module.Version{Path: modulePath(moduleDir), Version: unescape(version)}
	f.info = dir + version + ".info"
	f.hasMod = name == f.mod
	return f, true
}

func (f bucketFiles) Read(ctx context.Context, k artifact.Kind) (b []byte, err error) {
	name := f.mod
	if k == artifact.Info {
		name = f.info
	}

	err = f.source.get(ctx, name, func(r io.Reader) (err error) {
		b, err = readSmall(r, k)
		return err
	})
	return b, err
}

func (f bucketFiles) OpenZip(ctx context.Context) (*Zip, error) {
	return downloadZip(f.source.workDir, func(save func(io.Reader) error) error {
		return f.source.get(ctx, f.zip, save)
	})
}
