package mirrortest

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io/fs"

	"golang.org/x/mod/module"
)

// Hostile is a malformed or malicious zip that a mirror must reject.
type Hostile struct {
	Name    string // a phrase that describes the flaw
	Zip     []byte
	SameSum bool // whether its go.sum hash equals that of [HonestZip]
}

// sameSum returns a Hostile whose flaw does not affect the go.sum hash.
func sameSum(name string, data []byte) Hostile { return Hostile{Name: name, Zip: data, SameSum: true} }

// otherSum returns a Hostile whose go.sum hash differs from that of [HonestZip], or that cannot be
// hashed.
func otherSum(name string, data []byte) Hostile { return Hostile{Name: name, Zip: data} }

// The layout of a zip file (APPNOTE.TXT, section 4.3).
const (
	// Lengths of the fixed parts of the records.
	localHeaderLen   = 30
	centralHeaderLen = 46
	endRecordLen     = 22

	// Offsets of fields in a local header, which precedes an entry's data.
	localFlags      = 6
	localCRC        = 14
	localPackedSize = 18
	localSize       = 22

	// Offsets of fields in a data descriptor, which follows an entry's data.
	descriptorCRC        = 4
	descriptorPackedSize = 8
	descriptorSize       = 12

	centralLocalOffset = 42 // the field of a central header that locates the local header
	endCentralOffset   = 16 // the field of the end record that locates the central directory

	// Bits of the flags field.
	flagEncrypted  = 1
	flagDescriptor = 8
)

// HonestMod returns the go.mod file contained in [HonestZip].
func HonestMod(m module.Version) []byte { return []byte("module " + m.Path + "\n") }

// HonestZip returns a valid zip for m. [HostileZips] returns flawed variants of this zip.
func HonestZip(m module.Version) []byte { return RawZip("", honestEntries(m)...) }

func honestEntries(m module.Version) []Entry {
	return []Entry{
		{Name: m.String() + "/go.mod", Data: string(HonestMod(m))},
		{Name: m.String() + "/hello.go", Data: "package hello\n\nconst Answer = 42\n"},
	}
}

// HostileZips returns one zip for each known flaw. archive/zip, golang.org/x/mod/zip and
// golang.org/x/mod/sumdb/dirhash each accept some of them.
func HostileZips(m module.Version) []Hostile {
	good := honestEntries(m)
	clean := HonestZip(m)
	streamed, descriptor := streamedZip(m)
	prefix := m.String() + "/"

	with := func(more ...Entry) []byte { return RawZip("", append(honestEntries(m), more...)...) }
	change := func(set func(e *Entry)) []byte {
		list := honestEntries(m)
		set(&list[1])
		return RawZip("", list...)
	}

	return []Hostile{
		sameSum("a script in front", append([]byte("#!/bin/sh\nexec rm -rf /\n"), clean...)),
		sameSum("junk behind", append(bytes.Clone(clean), "trailing junk"...)),
		sameSum("a zip in the comment", RawZip(string(clean), good...)),
		sameSum("another name in the local header", change(func(e *Entry) { e.Local = prefix + "jello.go" })),
		sameSum("a symbolic link by mode", change(func(e *Entry) { e.Mode = fs.ModeSymlink | 0o777 })),
		sameSum("encrypted by the local header", flipBits(clean, localFlags, flagEncrypted)),
		sameSum("a data descriptor announced by the local header", flipBits(clean, localFlags, flagDescriptor)),
		sameSum("another checksum in the local header", flipBits(clean, localCRC, 1)),
		sameSum("another packed size in the local header", flipBits(clean, localPackedSize, 1)),
		sameSum("another size in the local header", flipBits(clean, localSize, 1)),
		sameSum("no sizes in the local header",
			flipBits(clean, localPackedSize, clean[localPackedSize], 0, 0, 0, clean[localSize])),
		otherSum("a data descriptor without a signature", flipBits(streamed, descriptor, 1)),
		otherSum("another checksum in the data descriptor", flipBits(streamed, descriptor+descriptorCRC, 1)),
		sameSum("another packed size in the data descriptor", flipBits(streamed, descriptor+descriptorPackedSize, 1)),
		sameSum("another size in the data descriptor", flipBits(streamed, descriptor+descriptorSize, 1)),
		sameSum("bytes behind the end of the compressed data", change(func(e *Entry) { e.Behind = "#!/bin/sh\n" })),
		sameSum("an entry behind the end of the compressed data",
			change(func(e *Entry) { e.Behind = string(clean[:len(clean)/2]) })),
		sameSum("a gap between the entries", insertGap(clean, []byte(prefix+"hello.go"))),
		sameSum("another name in an extra field",
			change(func(e *Entry) { e.Extra = UnicodePath(e.Name, prefix+"evil.go") })),
		otherSum("a duplicate entry", with(good[1])),
		otherSum("a duplicate entry with other content", with(Entry{Name: good[1].Name, Data: "package evil\n"})),
		otherSum("a path with dots", with(Entry{Name: prefix + "../../evil.go", Data: "x"})),
		otherSum("an absolute path", with(Entry{Name: "/etc/evil", Data: "x"})),
		otherSum("a backslash", with(Entry{Name: prefix + `a\b.go`, Data: "x"})),
		otherSum("a device name", with(Entry{Name: prefix + "CON.go", Data: "x"})),
		otherSum("a newline in a name", with(Entry{Name: prefix + "a\nb.go", Data: "x"})),
		otherSum("a NUL in a name", with(Entry{Name: prefix + "a\x00b.go", Data: "x"})),
		otherSum("names equal but for case", with(Entry{Name: prefix + "HELLO.go", Data: "x"})),
		otherSum("a nested go.mod", with(Entry{Name: prefix + "sub/go.mod", Data: "module sub\n"})),
		otherSum("a GO.MOD in capitals",
			RawZip("", Entry{Name: prefix + "GO.MOD", Data: string(HonestMod(m))}, good[1])),
		otherSum("a file that is a directory too", with(Entry{Name: prefix + "hello.go/x.go", Data: "x"})),
		otherSum("another module's prefix", with(Entry{Name: "example.com/other@v1.0.0/x.go", Data: "x"})),
		otherSum("another version's prefix",
			RawZip("", Entry{Name: m.Path + "@v0.0.1/go.mod", Data: string(HonestMod(m))})),
		otherSum("a size that is too small",
			with(Entry{Name: prefix + "lie.bin", Data: string(make([]byte, 8<<20)), Declared: 10})),
		otherSum("a size that is too large", with(Entry{Name: prefix + "lie.bin", Data: "x", Declared: 1 << 20})),
		otherSum("a wrong checksum", change(func(e *Entry) { e.CRC = 1 })),
		otherSum("an unknown compression", with(Entry{Name: prefix + "x.go", Data: "x", Method: 99})),
		otherSum("an end cut off", clean[:len(clean)-10]),
		otherSum("a page of HTML", []byte("<!DOCTYPE html>\n<title>Please log in</title>\n")),
		otherSum("nothing at all", nil),
	}
}

// streamedZip returns a variant of [HonestZip] with data descriptors, and the offset of the first
// entry's descriptor.
func streamedZip(m module.Version) (b []byte, descriptor int) {
	list := honestEntries(m)
	for i := range list {
		list[i].Flags = flagDescriptor
	}
	return RawZip("", list...), localHeaderLen + len(list[0].Name) + len(deflate(list[0].Data))
}

// flipBits returns a copy of b in which the bytes starting at offset are XORed with masks. The
// first entry's local header is at offset 0.
func flipBits(b []byte, offset int, masks ...byte) []byte {
	b = bytes.Clone(b)
	for i, mask := range masks {
		b[offset+i] ^= mask
	}
	return b
}

// insertGap returns a copy of the zip b with junk bytes inserted before the named entry's local
// header. It adjusts the zip's offsets to match.
func insertGap(b, name []byte) []byte {
	const junk = "hidden between the entries"
	b = bytes.Clone(b)
	local := bytes.Index(b, name) - localHeaderLen
	central := bytes.LastIndex(b, name) - centralHeaderLen
	end := len(b) - endRecordLen

	le := binary.LittleEndian
	le.PutUint32(b[central+centralLocalOffset:], le.Uint32(b[central+centralLocalOffset:])+uint32(len(junk)))
	le.PutUint32(b[end+endCentralOffset:], le.Uint32(b[end+endCentralOffset:])+uint32(len(junk)))

	out := append(bytes.Clone(b[:local]), junk...)
	return append(out, b[local:]...)
}

// UnicodePath returns a zip extra field for the entry with the given name. The field makes
// Info-ZIP's unzip extract that entry as newName instead (APPNOTE.TXT, 4.6.9).
func UnicodePath(name, newName string) []byte {
	b := binary.LittleEndian.AppendUint16([]byte{0x75, 0x70}, uint16(5+len(newName)))
	b = binary.LittleEndian.AppendUint32(append(b, 1), crc32.ChecksumIEEE([]byte(name)))
	return append(b, newName...)
}
