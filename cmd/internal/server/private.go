package server

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// isPrivate reports whether a module's name must be kept secret. The catalog must be open.
func (n *Node) isPrivate(modulePath string) bool {
	stored := n.later.replica.Load().Catalog
	if stored.BeginsPublic(modulePath) { // several times as fast as the check in Classify
		return n.privateModules.IsConfigured(modulePath)
	}
	return n.privateModules.Classify(modulePath, stored).IsPrivate()
}

// mayBePrivate is like isPrivate, for a name that is only displayed. On an edge, it also covers the
// bare patterns of the primary mirror.
func (n *Node) mayBePrivate(modulePath string) bool {
	return n.isPrivate(modulePath) || n.privateModules.PrimaryMayWithhold(modulePath)
}

// repository returns a key that identifies a private module's git repository, according to the most
// recently loaded settings. See [config.Private.Repository].
func (n *Node) repository(match, modulePath string) string {
	return n.currentConfig.Load().Private.Repository(match, modulePath)
}

// checkPublic keeps private module paths from leaking to public hosts. It returns an error if the
// path is public according to this node's configuration, but private elsewhere in the cluster.
func (n *Node) checkPublic(path string) error {
	if n.privateModules.IsHidden(path) {
		return nil
	}

	for _, id := range n.agreement.hiddenBy(path) {
		if _, member := n.members.Seen(id); member {
			return fmt.Errorf("%s is private on another node, and not on this one; the operator must give all nodes the same private entries: %w",
				path, artifact.ErrUnavailable)
		}
	}

	// Ask the catalog whether the module is private only while some node has not reported which
	// modules it treats as private. This check is a last resort, because its result reveals to the
	// client whether a private module is stored.
	settingsUnknown := func(m peer.Member) bool {
		status, _, _ := n.members.LastStatus(m.ID)
		return status.Settings == nil
	}
	if n.privateModules.Of(path) != nil || !slices.ContainsFunc(n.members.Others(), settingsUnknown) {
		return nil
	}

	// Check every parent path too, because the go command also requests the paths of packages
	// inside a module.
	for prefix, more := path, true; more; prefix, _, more = strings.CutLast(prefix, "/") {
		if n.isPrivate(prefix) {
			return fmt.Errorf("%s: not found: %w", path, fs.ErrNotExist)
		}
	}
	return nil
}
