package doctor

import (
	"syscall"
)

// unsuitableTypes maps the statfs(2) magic numbers of network and in-memory file systems to their
// names.
var unsuitableTypes = map[uint32]string{0x6969: "NFS", 0xff534d42: "CIFS", 0xfe534d42: "SMB",
	0x01021997: "9p", 0x01021994: "tmpfs"}

// unsuitableFileSystem returns the file system type of dir if it is unsuitable for a data
// directory. Otherwise it returns "".
func unsuitableFileSystem(dir string) string {
	var st syscall.Statfs_t
	if syscall.Statfs(dir, &st) != nil {
		return ""
	}
	return unsuitableTypes[uint32(st.Type)]
}
