# The example of the archive. Build it with:
#   cmake -S . -B build -DCMAKE_PREFIX_PATH=FOLDER_OF_THE_ARCHIVE && cmake --build build
cmake_minimum_required(VERSION 3.13)
project(door_sensor C)

find_package(MeshworkLeaf 0.4 REQUIRED)

add_executable(door_sensor door_sensor.c)
target_link_libraries(door_sensor Meshwork::leaf)

# This program needs no library of Meshwork on the device.
add_executable(door_sensor_static door_sensor.c)
target_link_libraries(door_sensor_static Meshwork::leaf_static)
