package doctor

import (
	"context"
	"net/http/httptest"
	"testing"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/store/bucket/s3"
)

func TestBucket(t *testing.T) {
	type memory = buckettest.Memory
	fail := func(err error, op buckettest.Op) func(*memory, *Config) {
		return func(m *memory, _ *Config) { m.Fail(err, op) }
	}
	for _, c := range []struct {
		want   string
		left   int // objects
		change func(*memory, *Config)
	}{
		{"ok bucket: s3://test/p is at http.*ending in 1234 from AWS_ACCESS_KEY_ID", 0, func(*memory, *Config) {}},
		{"skip bucket: this node has no bucket", 0, func(_ *memory, c *Config) { c.Bucket = nil }},
		{"fail bucket: no credentials", 0, func(_ *memory, c *Config) {
			c.Bucket = func() (*rest.Store, error) {
				return s3.Open(bucket.Address{Service: bucket.S3, Bucket: "test"}, s3.Config{})
			}
		}},
		{"fail bucket: s3:ListBucket: .*policy", 0, fail(buckettest.ErrDenied, buckettest.List)},
		{"fail bucket: s3:PutObject: .*policy", 0, fail(buckettest.ErrDenied, buckettest.Put)},
		{"fail bucket: s3:GetObject: .*policy", 0, fail(buckettest.ErrDenied, buckettest.Get)},
		{"fail bucket: s3:GetObject: .*different bytes", 0, fail(buckettest.ErrOtherBytes, buckettest.Get)},
		{"fail bucket: s3:GetObject: .*without s3:ListBucket, a missing object", 0, func(m *memory, _ *Config) {
			m.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
				if op == buckettest.Stat && m.Bytes(name) == nil { // s3:ListBucket is limited to the prefix
					return buckettest.ErrDenied
				}
				return nil
			})
		}},
		{"fail bucket: s3:DeleteObject: .*policy", 1, fail(buckettest.ErrDenied, buckettest.Delete)},
		{"fail bucket: s3:DeleteObject: .*still has", 1, fail(buckettest.ErrIgnored, buckettest.Delete)},
		{"warn bucket: s3:ListBucketVersions", 0, fail(buckettest.ErrDenied, buckettest.Versions)},
		{"warn bucket: .*keeps versions", 0, func(m *memory, _ *Config) { m.Versioned = true }},
		{"warn bucket: .*conditional writes", 0, func(m *memory, _ *Config) { m.Unconditional = true }},
		{"fail bucket: .*conditional writes.*--own-sumdb-bucket", 0, func(m *memory, c *Config) { m.Unconditional, c.Node.Bucket.OwnSumDB = true, true }},
	} {
		t.Run(c.want, func(t *testing.T) {
			m, config := new(memory), healthy(t)
			server := httptest.NewUnstartedServer(&buckettest.Handler{Memory: m})
			config.Bucket = func() (*rest.Store, error) {
				return s3.Open(bucket.Address{Service: bucket.S3, Bucket: "test", Prefix: "p/"}, s3.Config{Endpoint: server.URL,
					Env: map[string]string{"AWS_ACCESS_KEY_ID": "KEY1234", "AWS_SECRET_ACCESS_KEY": "s3cret"}})
			}
			c.change(m, &config)
			server.Start()
			defer server.Close()
			want(t, config, c.want)
			if names := m.Names(""); len(names) != c.left {
				t.Errorf("the bucket is left with %q", names)
			}
		})
	}
}
