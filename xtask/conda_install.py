"""Installs a conda package on a host that has no conda installer. xtask/src/conda.rs runs this script.

Usage: conda_install.py CHANNEL DIRECTORY PACKAGE
"""

import asyncio
import os
import sys

import rattler


async def install(channel, directory, package):
    host = rattler.VirtualPackage.detect()
    records = await rattler.solve([channel], [package], virtual_packages=host)
    await rattler.install(records, directory, show_progress=False)


asyncio.run(install(*sys.argv[1:]))

# Skip the interpreter's shutdown, which sometimes aborts because rattler's threads are still running.
os._exit(0)
