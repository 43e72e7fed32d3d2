//! What a release ships works, and what earlier releases promised still holds.

#[cfg(test)]
mod command_lines;
#[cfg(test)]
mod configuration;
#[cfg(test)]
mod format_1;
#[cfg(test)]
mod helm;
#[cfg(test)]
mod installation;
#[cfg(test)]
mod interface;
#[cfg(test)]
mod neoctl_reference;
#[cfg(test)]
mod pages;
#[cfg(test)]
mod promised;
#[cfg(test)]
mod services;
#[cfg(test)]
mod stored_clusters;
#[cfg(test)]
mod stored_data;
#[cfg(test)]
mod stored_import;
