package buckettest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// Conform tests that a store satisfies the [bucket.Store] contract. The open function must return
// an empty store on a healthy server without versioning.
func Conform(t *testing.T, open func(*testing.T) bucket.Store) {
	tests := map[string]func(conformance){
		"objects":    conformance.testObjects,
		"missing":    conformance.testMissing,
		"bad source": conformance.testFailingReader,
		"create":     conformance.testCreate,
		"list":       conformance.testList,
		"long list":  conformance.testLongList,
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(conformance{T: t, store: open(t)}) })
	}
}

type conformance struct {
	*testing.T
	store bucket.Store
}

func (c conformance) put(name, data string) {
	c.Helper()
	if err := c.store.Put(c.Context(), name, strings.NewReader(data), int64(len(data))); err != nil {
		c.Fatal(err)
	}
}

func (c conformance) wantObject(name, want string) {
	c.Helper()
	body, got, err := c.store.Get(c.Context(), name)
	if err != nil {
		c.Fatal(err)
	}
	defer body.Close()
	if data, err := io.ReadAll(body); err != nil || string(data) != want {
		c.Errorf("Get(%q) = %.40q, %v, want %.40q", name, data, err, want)
	}

	stat, err := c.store.Stat(c.Context(), name)
	for _, o := range []bucket.Object{got, stat} {
		isRight := o.Name == name && o.Size == int64(len(want)) && !o.Written.IsZero()
		if err != nil || !isRight {
			c.Errorf("%q is described as %+v, %v, want %d bytes and a time", name, o, err, len(want))
		}
	}
}

func (c conformance) wantMissing(name string) {
	c.Helper()
	_, _, getErr := c.store.Get(c.Context(), name)
	_, statErr := c.store.Stat(c.Context(), name)
	for _, err := range []error{getErr, statErr} {
		if !errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrUnavailable) {
			c.Errorf("%q: %v, want only ErrNotExist", name, err)
		}
	}

	if n, err := c.store.Versions(c.Context(), name); n != 0 || err != nil {
		c.Errorf("Versions(%q) = %d, %v, want 0", name, n, err)
	}
}

func (c conformance) wantList(prefix, after string, want ...string) {
	c.Helper()
	var got []string
	for o, err := range c.store.List(c.Context(), prefix, after) {
		if err != nil || o.Size != 1 || o.Written.IsZero() {
			c.Fatalf("List(%q, %q) yields %+v, %v", prefix, after, o, err)
		}
		got = append(got, o.Name)
	}

	if !slices.Equal(got, want) {
		c.Errorf("List(%q, %q) = %q, want %q", prefix, after, got, want)
	}
}

func largeData() string { return strings.Repeat("0123456789abcdef", 1<<16) }

func (c conformance) testObjects() {
	objects := map[string]string{"empty": "", "a/b": "x", "!a/@v/v2.0.0+incompatible %2F ä.zip": "yz", "large": largeData()}
	for name, data := range objects {
		c.put(name, "old")
		c.put(name, data)
		c.wantObject(name, data)

		// A stream cannot be rewound, and Put must not read beyond size.
		stream := bytes.NewBufferString(data + "rest")
		if err := c.store.Put(c.Context(), name+".stream", stream, int64(len(data))); err != nil {
			c.Fatal(err)
		}
		c.wantObject(name+".stream", data)

		if n, err := c.store.Versions(c.Context(), name); n != 1 || err != nil {
			c.Errorf("Versions(%q) = %d, %v, want 1", name, n, err)
		}
	}
}

func (c conformance) testMissing() {
	c.put("dir/a", "x")
	c.put("dir/ab", "x")
	for range 2 {
		if err := c.store.Delete(c.Context(), "dir/a"); err != nil {
			c.Error(err)
		}
	}

	for _, name := range []string{"dir/a", "dir", "never"} {
		c.wantMissing(name)
	}
}

func (c conformance) testFailingReader() {
	broken := errors.New("broken disk")
	c.put("kept", "old")
	for _, data := range []string{"short", largeData()} {
		ends := map[error]io.Reader{broken: iotest.ErrReader(broken), io.ErrUnexpectedEOF: strings.NewReader("")}
		for want, end := range ends {
			err := c.store.Put(c.Context(), "kept", io.MultiReader(strings.NewReader(data), end), int64(len(data)+1))
			if !errors.Is(err, want) || errors.Is(err, artifact.ErrUnavailable) {
				c.Errorf("Put of %d bytes and then %q: %v", len(data), want, err)
			}
		}
	}
	c.wantObject("kept", "old")
}

func (c conformance) testCreate() {
	var wg sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		wg.Go(func() { errs[i] = c.store.Create(c.Context(), "log/1", fmt.Append(nil, i)) })
	}
	wg.Wait()

	winner := slices.Index(errs, nil)
	for i, err := range errs {
		if i != winner && !errors.Is(err, bucket.ErrExists) {
			c.Errorf("writer %d: %v, want ErrExists for all but one", i, err)
		}
	}
	c.wantObject("log/1", fmt.Sprint(winner))

	if err := c.store.Create(c.Context(), "log/1", fmt.Append(nil, winner)); !errors.Is(err, bucket.ErrExists) {
		c.Errorf("Create with the same bytes: %v, want ErrExists", err)
	}
	if err := bucket.CheckConditional(c.Context(), c.store); err != nil {
		c.Error(err)
	}
}

func (c conformance) testList() {
	c.wantList("", "")

	// These names are in byte order, which differs from the order of a directory walk.
	names := []string{"!m/@v/v1+x", "a-b", "a.b/c", "a/b", "a/c/d", "a0", "b"}
	for _, name := range names {
		c.put(name, "x")
	}

	c.wantList("", "", names...)
	c.wantList("a", "", names[1:6]...)
	c.wantList("a/", "", "a/b", "a/c/d")
	c.wantList("a/", "a/b", "a/c/d")
	c.wantList("a/", "b")
	c.wantList("none/", "")
	for i, name := range names {
		c.wantList("", name, names[i+1:]...)
	}

	// Check that the iterator stops after a break. The runtime panics if it does not.
	for range c.store.List(c.Context(), "", "") {
		break
	}

	ctx, cancel := context.WithCancel(c.Context())
	cancel()
	var last error
	for _, err := range c.store.List(ctx, "", "") {
		last = err
	}
	if !errors.Is(last, context.Canceled) {
		c.Errorf("a cancelled List ends with %v", last)
	}
}

func (c conformance) testLongList() {
	var names []string
	for i := range pageSize + 2 {
		names = append(names, fmt.Sprintf("log/%05d", i))
		c.put(names[i], "x")
	}
	c.wantList("log/", "", names...)
	c.wantList("log/", names[0], names[1:]...)
}
