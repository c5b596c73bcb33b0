package codec

import "testing"

func TestDecoder(t *testing.T) {
	data := AppendString([]byte{1, 0x80, 1}, "ab")
	data = AppendOptional(AppendOptional(data, nil), []byte{})

	d := Decoder{Rest: data}
	flag, n, text, absent, empty := d.Flag(), d.Int(), d.Text(), d.Optional(), d.Optional()
	if !flag || n != 128 || text != "ab" {
		t.Errorf("got %v, %d, %q, want true, 128, ab", flag, n, text)
	}
	if absent != nil || empty == nil || d.End() != nil {
		t.Errorf("got %#v, %#v, %v, want an absent and an empty field at the end", absent, empty, d.End())
	}
}

func TestDecoderRefuses(t *testing.T) {
	for data, want := range map[string]string{
		"":              "truncated",
		"\x02":          "malformed flag",
		"\x01\x02a":     "truncated",
		"\x01\x81\x00a": "malformed number",
		"\x01\x01abc":   "2 bytes too many",
	} {
		d := Decoder{Rest: []byte(data)}
		d.Optional()
		if err := d.End(); err == nil || err.Error() != want {
			t.Errorf("%q: %v, want %s", data, err, want)
		}
	}
}
