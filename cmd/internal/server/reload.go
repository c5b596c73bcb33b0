package server

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// reloader applies changes to the [config.Reloadable] settings to a running node. It does not
// modify baseLayer.config, which keeps the values from startup.
//
// A reload has two steps. The first reads the configuration file and opens everything that it
// refers to, and can fail. The second switches to the new components, and cannot fail.
type reloader struct {
	n       *mirrorLayer
	restart atomic.Pointer[[]string] // changed settings that take effect only after a restart
	failed  atomic.Bool              // whether the last reload failed

	mu     sync.Mutex // held during a reload
	closed bool       // guarded by mu
}

func newReloader(n *mirrorLayer) *reloader {
	r := &reloader{n: n}
	r.restart.Store(new([]string))
	n.parts.onRun(r.run)
	return r
}

// close waits for a running reload, and refuses later ones.
func (r *reloader) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

// run reloads after each SIGHUP until ctx is done.
func (r *reloader) run(ctx context.Context) {
	for origin := r.n.config.Origin; origin != nil; {
		select {
		case <-origin.Signals:
			r.reload()
		case <-ctx.Done():
			return
		}
	}
}

// compareTime is how long a reload waits for other nodes to report their current settings.
const compareTime = 5 * time.Second

// serve answers POST /v1/node/reload.
func (r *reloader) serve(req api.Request) (any, error) {
	result := r.reload()
	if result.Error == "" {
		result.Warnings = append(result.Warnings, r.differences(req.Context())...)
	}
	return result, nil
}

// differences returns the settings in which the nodes differ. Before it reports one, it waits for
// new statuses, because the operator may just have reloaded the other nodes.
func (r *reloader) differences(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, compareTime)
	defer cancel()

	n, began := r.n, time.Now()
	isOld := func(s cluster.Status) bool {
		_, seen, _ := n.members.LastStatus(s.ID)
		return seen.Sent.Before(began)
	}

	for {
		current := !slices.ContainsFunc(n.members.Reachable(), isOld)
		found := n.agreement.differences(n.replica.Registration.Self().Name, n.members.Reachable())
		if len(found) == 0 || current || !artifact.Sleep(ctx, 50*time.Millisecond) {
			return found
		}
	}
}

// reload rereads and applies the configuration. It logs the result and reports it to systemd.
func (r *reloader) reload() api.Reloaded {
	r.mu.Lock()
	defer r.mu.Unlock()

	result, err := r.apply()
	r.failed.Store(err != nil)
	log, status := r.n.log, "serving on "+r.n.config.Listen
	if err != nil {
		result.Error = config.HideCredentials(err.Error())
		log.Error("the reload failed, and the settings stay as they were", "err", result.Error)
		runfile.NotifyStarted(status + "; the reload failed: " + r.n.modules.Hide(result.Error))
		return result
	}

	log.Info("reloaded the settings", "changed", strings.Join(result.Changed, ","))
	for _, doubt := range result.Warnings {
		log.Warn("a setting may not do what it is meant to", "err", doubt)
	}

	r.restart.Store(&result.Restart)
	if len(result.Restart) > 0 {
		log.Warn("changed settings need a restart", "settings", strings.Join(result.Restart, ","))
		status += "; restart to apply " + strings.Join(result.Restart, ", ")
	}
	runfile.NotifyStarted(status)
	return result
}

// apply does both steps of a reload. The caller holds r.mu.
func (r *reloader) apply() (result api.Reloaded, err error) {
	n, old := r.n, r.n.running.Load()
	result = api.Reloaded{Changed: []string{}, Restart: []string{}}
	if r.closed || old.Origin == nil {
		return result, errors.New("this node is stopping, or was not started by modmirror serve")
	}

	read, err := old.Origin.Read(*old)
	if err != nil {
		return result, err
	}
	next := &read.Node

	keys, err := readSigningKeys(next)
	if err != nil {
		return result, read.Locate(err)
	}
	if err := r.checkKeys(keys); err != nil {
		return result, read.Locate(err)
	}

	verifier, err := openIssuers(n.baseLayer, next.Access.OIDC)
	if err != nil {
		return result, read.Locate(err)
	}
	sources, err := n.openPrivateSources(next.Private)
	if err != nil {
		return result, err
	}

	// Nothing can fail from here on.
	changed := func(name string, differs bool) bool {
		if differs {
			result.Changed = append(result.Changed, name)
		}
		return differs
	}

	r.n.running.Store(next)
	if changed("private", !old.Private.Equal(next.Private)) {
		n.usePrivate(next.Private, sources)
	} else {
		// The private settings are unchanged, so the new sources are not needed. Opening them only
		// served to validate their files.
		for _, s := range sources {
			s.Discard()
		}
	}

	if changed("oidc", !reflect.DeepEqual(old.Access.OIDC, next.Access.OIDC)) {
		replaceIssuers(n.ruleLayer, verifier)
	}

	newKeys := changed("own-sumdb-key-file", !n.own.db.HasKeys(keys.db.Keys))
	newWitnesses := changed("own-sumdb-witness", !slices.Equal(old.OwnSumDB.Witnesses, next.OwnSumDB.Witnesses))
	if newKeys || newWitnesses {
		n.own.replaceKeys(keys)
	}

	if changed("log-level", read.Level != old.Origin.Level.Level()) {
		old.Origin.Level.Set(read.Level)
	}

	n.agreement.set(*next)
	result.Restart, result.Warnings = append(result.Restart, read.Restart...), read.Warnings()
	return result, nil
}

// checkKeysTime bounds the check of new signing keys, which may read the bucket.
const checkKeysTime = 10 * time.Second

// checkKeys returns an error if any of the newly loaded keys would be unusable for signing.
func (r *reloader) checkKeys(k signingKeys) error {
	ctx, cancel := context.WithTimeout(context.Background(), checkKeysTime)
	defer cancel()

	if err := r.n.own.db.CheckKeys(ctx, k.db.Keys, k.witnesses); err != nil {
		return config.Errorf("--own-sumdb-key-file: %v", err)
	}
	return nil
}

// problems reports a failed reload, and any changed settings that are waiting for a restart.
func (r *reloader) problems(_ context.Context, l *problemList) {
	// Leave the error out of this public message, because it may contain a private module's name.
	if r.failed.Load() {
		l.add("settings", "the last reload failed, so the node runs with its earlier settings; run modmirror reload on it to see why")
	}
	if restart := *r.restart.Load(); len(restart) > 0 {
		l.add("settings", "restart this node to apply its changed settings: %s", strings.Join(restart, ", "))
	}
}
