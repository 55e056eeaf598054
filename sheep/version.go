package sheep

import "runtime/debug"

// release is the version of the programs. C Sheepdog ended at 1.0.
const release = "2.0"

// packaged is the version of the package that has this program. Only the linker sets it.
var packaged string

// Version returns the version of the running program: that of its package, or the release
// and, if the build knew it, the revision of the sources.
func Version() string {
	if packaged != "" {
		return packaged
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return release
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && len(s.Value) >= 8 {
			return release + "_g" + s.Value[:8]
		}
	}
	return release
}
