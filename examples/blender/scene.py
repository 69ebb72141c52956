"""Build ``scene.blend``, a looping wave of beads around a golden ball: ``blender -b -P scene.py``.

The width in pixels and the samples per pixel may follow: ``blender -b -P scene.py -- 1920 256``.
"""

import colorsys
import math
import sys
from pathlib import Path

FRAMES = 48
RINGS = 5


def material(bpy, colour, metallic=0.0, roughness=0.2):
    made = bpy.data.materials.new("surface")
    made.use_nodes = True
    inputs = made.node_tree.nodes["Principled BSDF"].inputs
    inputs["Base Color"].default_value = (*colour, 1)
    inputs["Metallic"].default_value = metallic
    inputs["Roughness"].default_value = roughness
    return made


def ball(bpy, place, radius, surface):
    bpy.ops.mesh.primitive_uv_sphere_add(radius=radius, location=place)
    bpy.ops.object.shade_smooth()
    bpy.context.object.data.materials.append(surface)
    return bpy.context.object


def add_beads(bpy):
    for ring in range(RINGS):
        distance, count = 1.5 + 0.62 * ring, 16 + 6 * ring
        surface = material(bpy, colorsys.hsv_to_rgb((0.04 - 0.125 * ring) % 1, 0.95, 0.8))
        for number in range(count):
            angle = math.tau * number / count
            bead = ball(bpy, (distance * math.cos(angle), distance * math.sin(angle), 0), 0.24, surface)
            for frame in range(1, FRAMES + 1):
                bead.location.z = 0.6 + 0.36 * math.sin(math.tau * frame / FRAMES + 2 * angle - 0.9 * ring)
                bead.keyframe_insert("location", index=2, frame=frame)


def build(width=480, samples=16):
    import bpy  # Only Blender's own Python has this module.

    bpy.ops.wm.read_factory_settings(use_empty=True)
    scene = bpy.context.scene
    bpy.ops.mesh.primitive_plane_add(size=200)
    bpy.context.object.data.materials.append(material(bpy, (0.012, 0.016, 0.03), roughness=0.12))
    ball(bpy, (0, 0, 1.2), 1, material(bpy, (1, 0.6, 0.12), metallic=0.8, roughness=0.12))
    add_beads(bpy)

    bpy.ops.object.light_add(type="SUN", rotation=(0.7, 0, -0.7))
    bpy.context.object.data.energy, bpy.context.object.data.angle = 4, 0.3
    scene.world = bpy.data.worlds.new("sky")
    scene.world.color = (0.3, 0.36, 0.5)
    bpy.ops.object.camera_add(location=(0, -11.8, 6.7), rotation=(math.radians(60), 0, 0))
    scene.camera = bpy.context.object

    scene.frame_end = FRAMES
    scene.render.engine = "CYCLES"
    scene.render.resolution_x, scene.render.resolution_y = width, width * 9 // 16
    scene.view_settings.view_transform = "Standard"
    scene.cycles.samples, scene.cycles.max_bounces = samples, 4
    scene.cycles.sample_clamp_indirect = 1
    scene.cycles.use_denoising = False  # Debian's Blender has no denoiser.
    bpy.ops.wm.save_as_mainfile(filepath=str(Path("scene.blend").resolve()), compress=True)


if __name__ == "__main__":
    build(*map(int, sys.argv[sys.argv.index("--") + 1 :] if "--" in sys.argv else ()))
