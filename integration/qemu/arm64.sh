# Makes the root tree of an arm64 guest in the new directory $1, with its vmlinuz and initrd.img.
# It runs no program of that architecture: it unpacks Debian's packages, and does by hand the
# little of their configuration that a boot needs.
set -eu
root=$1
debootstrap --foreign --arch=arm64 --variant=minbase \
	--include=systemd,systemd-sysv,udev,dbus,kmod,iproute2,procps,nftables,busybox-static,qemu-guest-agent,linux-image-cloud-arm64 \
	trixie "$root" http://deb.debian.org/debian >/dev/null
cd "$root"
for deb in var/cache/apt/archives/*.deb; do
	dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink
done
rm -r var/cache/apt/archives debootstrap
rm -f etc/hostname etc/resolv.conf
[ ! -L proc ] || rm proc # in a container, debootstrap makes it a link
mkdir -p proc

cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
cp usr/share/libc-bin/nsswitch.conf etc/
echo '127.0.0.1 localhost' >etc/hosts
: >etc/machine-id
ln -sf mawk usr/bin/awk
ln -sfn ../run var/run
mkdir -p var/lib/dpkg/info var/lib/dpkg/updates

kernel=$(ls usr/lib/modules)
cp "boot/vmlinuz-$kernel" vmlinuz
depmod -b . "$kernel"

# The initial file system loads the drivers of the root disk, and mounts it.
mkdir -p initrd/dev initrd/root
cp usr/bin/busybox initrd/
{
	echo '#!/busybox sh'
	modprobe -d . -S "$kernel" --show-depends -a virtio_pci virtio_blk ext4 | while read -r verb module _; do
		[ "$verb" = insmod ] || continue
		name=$(basename "$module" .xz)
		xz -dcf "$module" >"initrd/$name"
		echo "/busybox insmod /$name"
	done
	echo '/busybox mount -t devtmpfs dev /dev'
	echo '/busybox mount -t ext4 /dev/vda /root'
	echo 'exec /busybox switch_root /root /usr/lib/systemd/systemd'
} >initrd/init
chmod +x initrd/init
(cd initrd && find . | cpio --quiet -o -H newc) >initrd.img
rm -r initrd
