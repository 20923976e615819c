//! A grid that a released version formed from its `bootstrap_` keys is protected against a second bootstrap too.

use quorate_tests::released::Released;

use crate::bootstrap::{
    assert_admin_refuses_both, assert_creates_no_grid, await_marker, bootstrap_single_instance, lose_data,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_grid_that_release_0_4_formed_is_not_created_again_after_the_upgrade() {
    let old = Released::unpack("1ce2ff3");
    let (mut grid, mut other) =
        tokio::join!(bootstrap_single_instance(Some(old.server())), bootstrap_single_instance(None));
    assert_admin_refuses_both(&mut grid, &mut other).await;
    for program in [None, Some(old.server()), None] {
        grid.kill(1);
        grid.instance(1).set_program(program.as_deref());
        grid.restart(1);
        grid.settled().await;
    }
    await_marker(&mut grid, 1, 1).await;
    lose_data(&mut grid, 1);
    grid.restart(1);
    assert_creates_no_grid(&grid, "is not created again").await;
}
