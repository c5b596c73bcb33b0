package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/store/bucket"
)

// Objects is the part of a [bucket.Store] that an import uses. It cannot write.
type Objects interface {
	Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error)
	List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error]
	String() string
}

// bucketSource is a [Source] that reads from another proxy's bucket. The layout is detected
// separately for each object.
type bucketSource struct {
	objects Objects
	work    string
	host    *outlast.Host
}

// OpenBucket returns a Source that reads from a bucket. Zips are downloaded into the work
// directory.
func OpenBucket(objects Objects, work string, wait outlast.Config) Source {
	return &bucketSource{objects, work, wait.Host(objects.String(), nil)}
}

// Describe does not count the versions, because that would take a second listing.
func (b *bucketSource) Describe() (string, int) { return "a bucket", -1 }
func (b *bucketSource) Close() error            { return nil }

// Versions pairs each go.mod with its zip in one pass over the sorted listing. In every layout, a
// go.mod sorts before its zip. Only versions with a longer name can come between the two, such as
// v1.0.0-a.new between v1.0.0-a.mod and v1.0.0-a.zip. The pairs therefore nest, and a stack can
// track the versions whose zip has not been seen yet.
func (b *bucketSource) Versions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		var waiting []bucketFiles
		pop := func(hasZip bool) bool {
			f := waiting[len(waiting)-1]
			waiting = waiting[:len(waiting)-1]
			return yield(Version{Module: f.module, Mod: f.hasMod, Zip: hasZip, Files: f}, nil)
		}

		found := false
		for name, err := range b.names(ctx) {
			if err != nil {
				yield(Version{}, fmt.Errorf("list %s: %w", b.objects, err))
				return
			}
			f, ok := b.filesOf(name)
			if !ok {
				continue
			}
			found = true

			for len(waiting) > 0 && waiting[len(waiting)-1].zip < name {
				if !pop(false) {
					return
				}
			}
			if len(waiting) == 0 || waiting[len(waiting)-1].zip != name {
				waiting = append(waiting, f)
			}
			if name == f.zip && !pop(true) {
				return
			}
		}

		for len(waiting) > 0 {
			if !pop(false) {
				return
			}
		}
		if !found {
			yield(Version{}, fmt.Errorf("%s has no module versions: expected MODULE/@v/VERSION.zip or "+
				"MODULE/VERSION/source.zip; check the bucket's name and prefix", b.objects))
		}
	}
}

// names yields the names of all objects in the bucket. After a temporary error, it resumes the
// listing where it left off.
func (b *bucketSource) names(ctx context.Context) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		after, done := "", false
		list := func(ctx context.Context) error {
			start := after
			for o, err := range b.objects.List(ctx, "", start) {
				switch {
				case err != nil && after != start:
					// This attempt made progress, so continue with a fresh retry budget.
					return nil
				case err != nil:
					return markBucket(err)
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
		return body, markBucket(err)
	}, use)
}

// markBucket marks a temporary bucket error as retryable. It returns other errors unchanged.
func markBucket(err error) error {
	if !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrPermission) {
		return err
	}

	var answer interface{ Status() int }
	if errors.As(err, &answer) && answer.Status() != 0 {
		return outlast.MarkStatus(err, answer.Status(), nil)
	}
	return retry.MarkTransport(err)
}

// bucketFiles implements [Files] for a version stored in a bucket.
type bucketFiles struct {
	from           *bucketSource
	module         module.Version
	info, mod, zip string
	hasMod         bool
}

// filesOf derives a module version and the names of all its files from the name of one object. It
// returns false if the object is neither a go.mod file nor a module zip.
func (b *bucketSource) filesOf(name string) (f bucketFiles, ok bool) {
	dir, file := path.Split(name)
	version := path.Base(dir)
	switch stem, _, isFile := cutFileName(file); {
	case unpackedModule.MatchString(name):
		return f, false
	case isFile && unescape(version) == "@v":
		version, f.mod, f.zip = stem, dir+stem+".mod", dir+stem+".zip"
	case isVersion(unescape(version)) && (file == "go.mod" || file == athensZip):
		f.mod, f.zip = dir+"go.mod", dir+athensZip
	default:
		return f, false
	}

	f.from, f.info, f.hasMod = b, dir+version+".info", name == f.mod
	f.module = module.Version{Path: modulePath(path.Dir(strings.TrimSuffix(dir, "/"))), Version: unescape(version)}
	return f, true
}

func (f bucketFiles) Read(ctx context.Context, k artifact.Kind) (b []byte, err error) {
	name := f.mod
	if k == artifact.Info {
		name = f.info
	}

	err = f.from.get(ctx, name, func(r io.Reader) (err error) {
		b, err = readSmall(r, k)
		return err
	})
	return b, err
}

func (f bucketFiles) OpenZip(ctx context.Context) (*Zip, error) {
	return downloadZip(f.from.work, func(save func(io.Reader) error) error {
		return f.from.get(ctx, f.zip, save)
	})
}
