#!/bin/bash
# Prints the results of the per-file ioctls and `lfs` commands, for files in every HSM state and for users with and without
# permission. real/file_calls.txt is the output on a real Lustre; the embedded Lustre must print the same.
#
# Usage: file_calls.sh MOUNT FILE_IOCTL
# FILE_IOCTL is file_ioctl.c, compiled. Run as root, with default request masks, while no copytool receives requests.
# Without root, only the first part runs. Works in MOUNT/file-calls, and cancels its requests.
mount=$1 ioctl=$2 archive=7
export LC_ALL=C
mkdir -m 755 "$mount/file-calls" && cd "$mount/file-calls" || exit 1
umask 022
declare -A ACTION=([archive]=10 [restore]=11 [release]=12 [remove]=13 [cancel]=14)
as=()

# Prints a label and the output of a command on one line, without the parts that differ between file systems.
show() {
    local label=$1 output code; shift
    output=$("${as[@]}" "$@" 2>&1); code=$?
    [ $code = 0 ] || output="$output (exit $code)"
    output=${output//$mount/MOUNT}
    [[ $output =~ \[0x[0-9a-f:x]+\] ]] && output=${output//"${BASH_REMATCH[0]}"/FID}
    echo "$label:${output:+ }${output//$'\n'/ | }"
}
fid() { "$ioctl" fid "$1"; }
request() { show "$1" "$ioctl" request . "${ACTION[$2]}" "${4:-0}" "$3"; }
cancel() { "$ioctl" request . "${ACTION[cancel]}" 0 "$1" > /dev/null; }
# `create NAME STATE`. No copytool is involved, so "archived" files have an outdated data version, as after `lfs mirror extend`.
create() {
    local flags
    case $2 in
    directory) mkdir "$1"; return ;;
    released*) "$ioctl" import "$1" $archive > /dev/null ;;
    *) echo data > "$1"; sync "$1" ;;  # Unwritten data has the version 0.
    esac
    case $2 in
    new | released) return ;;
    noarchive) "$ioctl" set "$1" 0x20 0 0 > /dev/null; return ;;
    exists) flags=0x01 ;; archived) flags=0x09 ;; dirty) flags=0x0b ;; norelease) flags=0x19 ;; *lost) flags=0x49 ;;
    esac
    "$ioctl" set "$1" $flags 0 $archive > /dev/null
}

for state in new exists archived dirty lost noarchive norelease released released-lost directory; do
    echo "# $state"
    create $state $state
    for call in state action version fid; do show $call "$ioctl" $call $state; done
    show fid2path "$ioctl" path "$mount" "$(fid $state)"
    for command in hsm_state hsm_action path2fid; do show "lfs $command" lfs $command $state; done
    for action in archive restore release remove cancel; do
        file=$state.$action
        create $file $state
        file_fid=$(fid $file)
        request $action $action "$file_fid"
        show "  action" "$ioctl" action $file
        show "  state" "$ioctl" state $file
        cancel "$file_fid"
    done
    create $state.other $state
    request "archive to another archive" archive "$(fid $state.other)" 8
    cancel "$(fid $state.other)"
    for flag in unknown:0x1000 lost:0x40 dirty:0x02; do
        show "set ${flag%:*}" "$ioctl" set $state.other ${flag#*:} 0 0
    done
done

echo "# missing file"
create deleted new; missing=$(fid deleted); rm deleted
for action in archive restore release remove cancel; do request $action $action "$missing"; done
show fid2path "$ioctl" path "$mount" "$missing"
show "MDT index" "$ioctl" mdt "$mount" "$missing"
show "open by FID" "$ioctl" open "$mount/.lustre/fid/$missing"
for command in hsm_state hsm_action hsm_archive hsm_restore hsm_release hsm_remove path2fid "hsm_set --dirty"; do
    # shellcheck disable=SC2086 # $command includes its options.
    show "lfs $command" lfs $command deleted
done
show "lfs fid2path" lfs fid2path "$mount" "$missing"

echo "# invalid FID"
for action in archive restore release; do request $action $action "[0x0:0x0:0x0]"; done
show fid2path "$ioctl" path "$mount" "[0x0:0x0:0x0]"
show "MDT index" "$ioctl" mdt "$mount" "[0x0:0x0:0x0]"

echo "# other names"
by_fid=$(fid released); by_fid=$mount/.lustre/fid/${by_fid:1:-1}
show "state by FID" "$ioctl" state "$by_fid"
show "fid2path of the root" "$ioctl" path "$mount" "$(fid "$mount")"
show "lfs fid2path" lfs fid2path "$mount" "$(fid released)"
show "request through a file" "$ioctl" request new "${ACTION[cancel]}" 0 "$(fid new)"
WRITE=1 show "state, open for writing" "$ioctl" state released
show "  action" "$ioctl" action released
WRITE=1 show "state, open for writing" "$ioctl" state archived
show "  state" "$ioctl" state archived

echo "# lfs"
show "release of a new file" lfs hsm_release new
show "restore of a lost file" lfs hsm_restore released-lost
show "remove of a released file" lfs hsm_remove released
show "archive of a noarchive file" lfs hsm_archive noarchive
show "dirty of a new file" lfs hsm_set --dirty new
show "restore" lfs hsm_restore released
show "  action" lfs hsm_action released
show "cancel" lfs hsm_cancel released

if [ "$(id -u)" = 0 ]; then
    for relation in owner other; do
        echo "# user: $relation"
        for file in archived released lost; do
            create $relation.$file $file
            [ $relation = other ] || chown 65534:65534 $relation.$file
        done
        create $relation.shared archived; chmod 666 $relation.shared
        create $relation.write-only released; chmod 222 $relation.write-only
        [ $relation = other ] || chown 65534:65534 $relation.shared $relation.write-only
        archived=$(fid $relation.archived) released=$(fid $relation.released) shared=$(fid $relation.shared)
        as=(setpriv --reuid 65534 --regid 65534 --clear-groups)
        for call in state action version; do show $call "$ioctl" $call $relation.archived; done
        for action in archive release remove; do request $action $action "$archived"; done
        request "release of a writable file" release "$shared"
        request restore restore "$released"
        request cancel cancel "$released"
        show "set dirty" "$ioctl" set $relation.lost 0x02 0 0
        show "set dirty on a writable file" "$ioctl" set $relation.shared 0x02 0 0
        show "clear lost" "$ioctl" set $relation.lost 0 0x40 0
        show "state of a write-only file" "$ioctl" state $relation.write-only
        WRITE=1 show "  open for writing" "$ioctl" state $relation.write-only
        show fid2path "$ioctl" path . "$archived"
        show "open by FID" "$ioctl" open "$mount/.lustre/fid/${archived:1:-1}"
        as=()
        cancel "$released"
    done
fi
cd / && rm -r "$mount/file-calls"
