package sumdb

import (
	"context"
	"errors"
	"io/fs"
)

// The catalog never changes the note of a committed tree. If a source later sends the newest tree
// with more signatures, this node keeps that late note in a file, and serves it in place of the
// committed one. Otherwise a client with a new key would have to wait until the database grows.
//
// If the newest head lacks the second signature, the late note may be for an older committed tree;
// see [advancer.keepSecondSignature].

// lateNoteFile contains the late note. It is in the directory of the [TileStore].
const lateNoteFile = ".note"

// keepIfLateNote makes h the late note if it adds signatures to the newest committed head.
func (hist *history) keepIfLateNote(ctx context.Context, h head) {
	current, err := hist.committed(ctx)
	if err == nil && h.Tree == current.Tree && h.hasMoreKeysThan(current) {
		hist.setLateNote(ctx, h)
	}
}

// setLateNote makes h, whose tree is committed, the late note. It keeps the previous one if that has
// the second signature, and h lacks it or is older.
func (hist *history) setLateNote(ctx context.Context, h head) {
	hist.lateNoteMu.Lock()
	defer hist.lateNoteMu.Unlock()
	if previous, ok := hist.lateHeadWithSecond(ctx); ok && (!h.hasSecond || h.N < previous.N) {
		return
	}

	hist.lateNote.Store(&head{Tree: h.Tree, note: h.note, otherKeys: h.otherKeys, hasSecond: h.hasSecond})
	if err := hist.config.Tiles.writeStateFile(lateNoteFile, h.note); err != nil {
		hist.config.Log.Warn("new signatures of the tree head not saved", "size", h.N, "err", err)
	}
}

// lateHeadWithSecond returns the committed head of the late note, if that has the second signature.
func (hist *history) lateHeadWithSecond(ctx context.Context) (head, bool) {
	late := hist.lateNote.Load()
	if late == nil || !late.hasSecond {
		return head{}, false
	}

	h, err := hist.committedBelow(ctx, late.N+1)
	return h, err == nil && h.Tree == late.Tree
}

// withLateNote returns the committed head h, with the late note if there is one for its tree.
func (hist *history) withLateNote(h head) head {
	if late := hist.lateNote.Load(); late != nil && late.Tree == h.Tree && late.hasMoreKeysThan(h) {
		return *late
	}
	return h
}

// loadLateNote reads the file. If it is damaged, the next poll gets the note again.
func (hist *history) loadLateNote() {
	msg, err := hist.config.Tiles.readStateFile(lateNoteFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}

	var h head
	if err == nil {
		h, err = parseHead(hist.verifier, msg)
	}
	if err != nil {
		hist.config.Log.Warn("saved signatures of the tree head ignored", "err", err)
		return
	}
	hist.lateNote.Store(&h)
}
