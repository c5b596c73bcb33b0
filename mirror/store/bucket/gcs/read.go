package gcs

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

const (
	kindObject  = "storage#object"
	kindListing = "storage#objects"
)

// resource is an object's metadata, or a page of a listing.
type resource struct {
	Kind string

	Name string
	Size int64 `json:",string"`
	// TimeCreated is when the data was written. The field "updated" also changes with the metadata.
	TimeCreated    time.Time
	SoftDeleteTime time.Time
	Metadata       map[string]string

	Items         []resource
	NextPageToken string
}

func (r resource) object() bucket.Object {
	return bucket.Object{Name: r.Name, Size: r.Size, Written: r.TimeCreated}
}

func (d *driver) Get(ctx context.Context, key string) (io.ReadCloser, bucket.Object, error) {
	resp, err := d.sendForObject(ctx, http.MethodGet, key, "?alt=media")
	if err != nil {
		return nil, bucket.Object{}, err
	}

	written, err := http.ParseTime(resp.Header.Get("Last-Modified"))
	if err != nil && resp.Header.Get("X-Goog-Generation") == "" {
		resp.Body.Close()
		return nil, bucket.Object{}, errWrongServer
	}
	return resp.Body, bucket.Object{Size: resp.ContentLength, Written: written}, nil
}

func (d *driver) Stat(ctx context.Context, key string) (bucket.Object, error) {
	r, err := d.metadata(ctx, key)
	return r.object(), err
}

func (d *driver) metadata(ctx context.Context, key string) (resource, error) {
	resp, err := d.sendForObject(ctx, http.MethodGet, key, "")
	if err != nil {
		return resource{}, err
	}
	return decode(resp, kindObject)
}

func (d *driver) List(ctx context.Context, prefix, after string, yield func(bucket.Object) bool) error {
	query := url.Values{"prefix": {prefix}}
	if after != "" {
		query.Set("startOffset", after)
	}
	return d.list(ctx, query, func(r resource) bool { return yield(r.object()) })
}

// Versions needs two listings, because Google does not list versions together with soft-deleted
// objects.
func (d *driver) Versions(ctx context.Context, key string) (n int, err error) {
	count := func(option string, softDeleted bool) error {
		return d.list(ctx, url.Values{"prefix": {key}, option: {"true"}}, func(r resource) bool {
			if r.Name == key && r.SoftDeleteTime.IsZero() != softDeleted {
				n++
			}
			return true
		})
	}
	if err := count("versions", false); err != nil {
		return 0, err
	}

	err = count("softDeleted", true)
	if e, ok := errors.AsType[*apiError](err); ok && e.status == http.StatusBadRequest {
		if !strings.Contains(strings.ToLower(e.message), "policy") {
			return 0, rest.ErrVersionsUnknown
		}
		return n, nil // the bucket has no soft delete policy
	}
	return n, err
}

func (d *driver) list(ctx context.Context, query url.Values, yield func(resource) bool) error {
	query.Set("maxResults", "1000")
	return rest.EachPage(func(token string) (string, error) {
		if token != "" {
			query.Set("pageToken", token)
		}
		page, err := d.listPage(ctx, query)
		if err != nil {
			return "", err
		}

		for _, r := range page.Items {
			if !yield(r) {
				return "", nil
			}
		}
		return page.NextPageToken, nil
	})
}

func (d *driver) listPage(ctx context.Context, query url.Values) (resource, error) {
	query.Set("fields", "kind,nextPageToken,items(name,size,timeCreated,softDeleteTime)")
	resp, err := d.send(ctx, request{method: http.MethodGet, url: d.objects + "?" + query.Encode()})
	if err != nil {
		return resource{}, err
	}
	return decode(resp, kindListing)
}
