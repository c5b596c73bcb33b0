package bucket

import (
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/expiry"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// Address normalizes the value of --bucket, so that it can be compared between nodes.
func Address(url string) string {
	if address, err := bucket.ParseAddress(url); err == nil {
		return address.String()
	}
	return url
}

// StoresConfig configures [Stores].
type StoresConfig struct {
	Settings config.Bucket
	Build    config.Build
	Replace  func(address string) bucket.Store // for simulations; nil selects the real service
	Log      *slog.Logger
	Metrics  prometheus.Registerer
}

// Stores opens the configured bucket, and any that the cluster used previously. Opening makes no
// network requests, so a node can start while the bucket is down.
type Stores struct {
	Current bucket.Store // nil without --bucket

	config StoresConfig
	client *rest.Store // Current without wrappers; nil in simulations
	others sync.Map    // address → bucket.Store
}

// OpenStores opens the bucket given by --bucket, if there is one.
func OpenStores(c StoresConfig) (*Stores, error) {
	b := &Stores{config: c}
	if c.Settings.URL == "" {
		return b, nil
	}
	store, err := b.open(c.Settings.URL)
	if err != nil {
		return nil, err
	}

	if client, ok := store.(*rest.Store); ok {
		b.client = client
		c.Metrics.MustRegister(client)
		if warning := client.Warning(); warning != "" {
			c.Log.Warn(warning)
		}
	}

	b.Current = store
	if c.Settings.ReadOnly {
		b.Current = bucket.ReadOnly{Store: store}
	}
	return b, nil
}

// expiry returns the end of the current bucket's SAS, or the zero value.
func (b *Stores) expiry() expiry.Date {
	if b.client == nil {
		return expiry.Date{}
	}
	return b.client.Expiry()
}

// Open opens a bucket that the cluster used earlier. Opened buckets are cached by address.
func (b *Stores) Open(address string) (bucket.Store, error) {
	if store, ok := b.others.Load(address); ok {
		return store.(bucket.Store), nil
	}

	store, err := b.open(address)
	if err == nil {
		b.others.Store(address, store)
	}
	return store, err
}

func (b *Stores) open(address string) (bucket.Store, error) {
	if b.config.Replace != nil {
		return b.config.Replace(address), nil
	}

	access, err := b.config.Settings.Access.For(b.config.Settings.URL, address)
	if err != nil {
		return nil, err
	}
	return access.Open(b.config.Build, address)
}
